"""Transfers the files of messages in chunks. Start at ``uploads`` or ``downloads``."""
