"""Tests a service that a TOML file describes, without an adapter in Python. Start at ``description``."""
