"""The parameters that every run has, their defaults, and the shape of its load. Start at ``base``."""
