"""Opens and repairs a node's data directory, writes and reads its log, and watches its disk."""
