"""Implements the ``check`` command for both entry points, ``cli`` and ``__main__``.

The exit code is the verdict (``ExitCode``). With ``--json``, one object for each history goes to stdout and the text
goes to stderr. No error ends in a traceback: a malformed file is reported with its line, and a crash, an interrupt or
running out of memory gives the verdict unknown. Exit code 2 also means that the verdict or a requested report could not
be written. CI reports are written however the check ends.

Imports take most of the time for a small history, so code that only some checks need is imported where it is used.
"""

from linearizability.command.arguments import DEADLINE_S, DESCRIPTION, HISTORY_HELP, OPTIONS, Arguments
from linearizability.command.runner import run

__all__ = ["DEADLINE_S", "DESCRIPTION", "HISTORY_HELP", "OPTIONS", "Arguments", "run"]
