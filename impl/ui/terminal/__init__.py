"""The terminal chat client, ``telegraft chat``."""
