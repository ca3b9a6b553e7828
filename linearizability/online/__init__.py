"""Checks a history while it is being written (``--follow``)."""
