"""Validates traces recorded by real nodes against the specification."""
