"""Finds the likely cause of a violation, once ``explanation`` has found the operations that contradict each other.

``value_sources`` names the writes whose values the replies show, and ``failed_writes`` the writes that were recorded as
failed but would explain them. ``clock_errors`` confirms that a clock error would. ``trials`` rechecks variants of a
history for them.
"""
