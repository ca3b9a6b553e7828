"""Runs a user's program as a plug-in state machine, whose key-value rows are replicated with the chat's state."""
