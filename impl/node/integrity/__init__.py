"""Detects damage to a node, and repairs it."""
