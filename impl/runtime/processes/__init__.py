"""Starts and stops processes, and adjusts their operating-system resources. Start at ``shutdown``."""
