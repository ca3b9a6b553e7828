"""One node: the trio driver of one Raft core, and the chat service on top of it.

Theory of operation
-------------------
A write passes through these parts, from the HTTP application to its answer:

================  ===================================================================================================
``node``          puts the parts together; ``Node.execute`` takes the command
``writes``        stamps and proposes it at the leader, and answers it when its entry has been applied
``before_log``    has it wait for room in the log, and refuses it if that takes too long
``driver``        owns the core: its inboxes, time, and the part to which each effect goes
``persistence``   makes entries durable, many with one sync (group commit)
``applying``      applies committed entries to the state machine, answers queries, restores snapshots
================  ===================================================================================================

The other parts:

================  ===================================================================================================
``requests``      brings a request to the leader, and again to the next one after a change of leader
``reads``         read indexes and queries, on any node
``membership``    changes of the group and of its leadership, and the addresses of its members
``admission``     decides from which peers a node accepts messages
``snapshotting``  takes snapshots while writes go on
``transfers``     sends and receives snapshots piece by piece
``opening``       opens the data directory, and makes log, snapshots and state fit together
``slots``         one-shot futures for the outcomes of requests
``disks``         threads for work that blocks, and waiting for room on a full disk
``tracing``       the steps of the core, in a file
================  ===================================================================================================

Blocking calls run in worker threads, one at a time for each task, and to their end whatever is cancelled meanwhile.

*Failure.* A failed write or sync, a broken invariant or an entry that cannot be applied ends the node: the exception
leaves ``run``. Carrying on would repair nothing. If a disk is full, the node waits for room instead.
"""
