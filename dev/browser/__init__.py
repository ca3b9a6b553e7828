"""Tests the web UI in Chromium, with scripted walkthroughs and seeded random sessions.

Start with ``check``, the command, which the external tests run. ``user`` drives one window, and ``page_load`` is a
benchmark with its own command.
"""
