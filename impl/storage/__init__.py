"""A node's data directory: its identity, the write-ahead log and the snapshots, over a real or simulated ``Disk``.

Start at ``wal``. ``recovery`` reads the log after a crash, and ``repair`` deals with the damage that it finds.
"""
