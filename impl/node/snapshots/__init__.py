"""Decides when to take snapshots, and takes, keeps and transfers them.

*Deciding.* ``schedule`` says when a snapshot is due, and ``compaction`` how much of the log it replaces. Both can wait
for the transfers in ``transfer_progress``.

*Keeping.* ``retention`` knows the newest snapshot, reads it for others, and removes the older ones.

*Taking.* ``taker`` chooses between two writers, which share ``attempts``. ``confirmed_writer`` has a majority confirm
the snapshot. ``lone_writer`` has ``verifier`` check it with this node's own data.

*Transferring.* ``transfer`` sends and receives chunks for the Raft core.

Each of these groups calls only those before it.
"""
