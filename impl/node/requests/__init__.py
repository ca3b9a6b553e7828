"""Takes reads and writes to the leader or the state, and their outcomes back to the caller."""
