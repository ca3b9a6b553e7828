"""The custom state machine: a separate program, whose rows are replicated beside the chat's state."""
