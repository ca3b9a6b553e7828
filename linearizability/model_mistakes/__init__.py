"""Finds mistakes in a user's model, so that they do not pass for a verdict on the system.

Start with ``audit``. It tests ``step`` with ``purity``, and the optional methods with ``hooks``.
"""
