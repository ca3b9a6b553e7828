"""The chat's SQLite database: schema, cache, checkpoints, digests and snapshots."""
