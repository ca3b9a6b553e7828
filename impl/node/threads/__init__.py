"""Runs blocking work on threads, so that it never holds up the event loop."""
