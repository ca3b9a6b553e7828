"""Implements ``telegraft.embedded``: the generic node, with a state machine in the memory of a user's program."""
