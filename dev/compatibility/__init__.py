"""Keeps each version compatible with the releases before it. ``CONTRIBUTING.md`` says when to run these tools.

Start with ``stored_formats``, which records the description of each format; ``released_commands`` does the same for
the chat's commands. ``released_data`` records data that later releases must open, and ``rolling_upgrade`` upgrades a
cluster of the last release under load.
"""
