"""Stops a node at its system calls, and decodes them."""
