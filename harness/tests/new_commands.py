"""Moves the slow tests that a new chat command can fail into the default tier, until that command is released."""

from telegraft.dev.compatibility.released_commands import current, released_version

HAS_NEW_COMMANDS = max(current().values()) > released_version()


def unless_commands_are_new(mark):
    """Return a decorator that gives a test the mark of another tier only if all commands are released."""
    if HAS_NEW_COMMANDS:
        return lambda test: test
    return mark
