"""Decides whether an exception is a mistake of the simulator, or a finding about the code under test."""

from __future__ import annotations

import sqlite3
import traceback

UNDER_TEST = ("impl.", "embedded", "model_checks.mutants")
SIMULATOR = ("harness.", "spec.", "model_checks.", "linearizability.")

SYMPTOMS = ("impl.", "harness.", "trio", "httpx2", "wsproto")
"""The packages whose exceptions say how a node has behaved, such as a timeout or a failed setup."""

INJECTED_ERRORS = (OSError, MemoryError, SystemError, sqlite3.Error)
"""The simulated machine raises these in a node's calls: as faults, or because the node has misused it."""


def is_simulator_error(error: BaseException) -> bool:
    """Return whether the simulator's own code has raised an exception by accident."""
    is_not_simulated = isinstance(error, NotImplementedError)
    if _in_checkout(type(error).__module__).startswith(SYMPTOMS) and not is_not_simulated:
        return False

    stack = [_in_checkout(frame.f_globals.get("__name__", "")) for frame, _ in traceback.walk_tb(error.__traceback__)]
    if isinstance(error, INJECTED_ERRORS) and any(map(_is_under_test, stack)):
        return False

    # A library's frames count for its caller.
    for module in reversed(stack):
        if _is_under_test(module):
            return False
        if module.startswith(SIMULATOR):
            return True
    return False


def _in_checkout(module: str) -> str:
    return module.removeprefix("telegraft.")  # a wheel installs the packages there


def _is_under_test(module: str) -> bool:
    return module.startswith(UNDER_TEST) or ".tests." in module  # tests inject bugs too
