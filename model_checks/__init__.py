"""Checks that the implementation follows the specification. Only this package and the harness import both."""
