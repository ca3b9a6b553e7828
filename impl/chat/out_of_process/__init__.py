"""The chat's state machine in a process of its own, beside the node."""
