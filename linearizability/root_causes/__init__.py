"""Finds the writes that are the likely cause of a violation."""
