"""Draws, validates and runs one plan, of the chat or of a service. Start with ``run.py``."""
