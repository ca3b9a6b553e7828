"""Detects damage to a node and repairs it, by two rules.

**A node that may have forgotten never votes again.** ``disk.log_repair`` notices a damaged log at a start, and
``log_guard`` a rollback, with the help of the peers. The node is then *fenced*: it takes a new incarnation, which
counts for nothing. ``rejoin`` has the leader exchange the two by ordinary membership changes. To Raft and its proof,
one server has died and another is added.

**Nothing is discarded until its replacement is verified.** The log and the snapshots have checksums, but the state has
none. So a snapshot replaces the log only after a comparison with the peers (``comparison``) or with a replay of the log
(``snapshots.verifier``). A state that differs or is lost is replaced (``rebuild``), and the node keeps its log and its
vote. Damaged files are set aside, where ``disk.copies`` still finds what is intact in them.

Without an intact majority, nothing changes and an alarm stays. ``backups.offline_backup`` then joins the best copies
into a backup, from which a new cluster starts. ``backups.rescue`` saves a running node whose files were deleted.
"""
