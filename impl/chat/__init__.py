"""The chat service: its commands, its replicated state machine, and the node that serves it."""
