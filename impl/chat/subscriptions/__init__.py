"""Live messages: the messages that a node has applied, delivered to its listeners."""
