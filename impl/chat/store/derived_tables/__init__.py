"""The tables that follow from the messages: mentions, runs of changes, and reactions. Start at ``derived``."""
