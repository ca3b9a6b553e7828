"""The state-machine plug-in: a separate program whose rows are replicated with the chat's state."""
