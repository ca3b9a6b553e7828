"""Measures which known bugs and weak settings of other systems the harness finds. Start at ``expected_verdicts``.

The tables of ``docs/faults/track_record.md`` leave out the searches that found nothing. Crash images of a cluster were
valid for NATS 2.15.1 after 20 minutes with ``--duration 70``, and in one run each for MongoDB 8.3.7, Nomad 1.11.3 and
Vault 2.0.1. MongoDB's members caught up only from the log. MongoDB was also valid in one campaign with all families.

They also leave out failures that were not repeated without the harness. In one campaign of NATS 2.15.1, purged messages
returned after a kill of all members, and the replicas then differed, but four further runs did not show that. DuckDB
2.0.1, Berkeley DB 5.3.28 and LevelDB 1.22 failed after power losses that POSIX allows, and passed with ext4's. LanceDB
0.42.1, Whoosh 2.7.4 and diskcache 5.6.4 failed after a power loss, but their packages do not mention durability. TinyDB
4.9.0 cannot read its file after a kill in an overwrite. A standalone ZooKeeper 3.8 lost its data to a simulated power
loss, because it does not sync the name of its first log.
"""
