"""Checks that the log of a user's program is a behavior of the user's model."""
