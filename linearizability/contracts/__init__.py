"""Decides how far the checker may rely on a model's methods."""
