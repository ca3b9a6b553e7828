"""Simulates an embedded service with its user's operations. Start with ``simulation.py``.

The user's guide is docs/embedding/simulation.md.
"""
