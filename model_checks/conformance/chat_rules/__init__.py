"""Checks every rule of the chat: drives the state machine and its specification in lockstep. Start at ``check``."""
