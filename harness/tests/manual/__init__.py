"""Tests that the manual is true: what it names exists, and its examples work."""
