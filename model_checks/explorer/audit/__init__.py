"""Tests what a search assumes about a model. Start at ``model_audit``."""
