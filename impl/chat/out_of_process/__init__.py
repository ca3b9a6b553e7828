"""Runs the chat's state machine in a separate process."""
