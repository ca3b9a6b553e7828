"""Fault families, the schedule that is drawn before a run, and the nemesis that executes it."""
