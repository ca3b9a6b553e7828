"""Closes what a test has opened when the test ends. Python warns about unclosed SQLite connections."""

from contextlib import ExitStack

AFTER_TEST = ExitStack()
"""The root conftest.py unwinds it after every test."""


def closed_after_test(resource):
    """Return ``resource``, and close it when the current test ends. Not for fixtures that outlive one test."""
    AFTER_TEST.callback(resource.close)
    return resource
