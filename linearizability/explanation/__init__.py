"""Turns a search's outcome into a few operations and a sentence."""
