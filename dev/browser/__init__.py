"""Tests the web UI in Chromium, with scripted walkthroughs and seeded random sessions: ``make test-browser``.

Start with ``check``, the command. ``user`` drives one window, and ``page_load`` is a benchmark with its own command.
"""
