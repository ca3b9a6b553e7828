"""Decides whether an exception is a mistake of the simulator, or a finding about the code under test."""

import sqlite3
import traceback

UNDER_TEST = ("impl", "embedded")
SIMULATOR = ("harness", "spec", "model_checks", "linearizability")
INJECTED_BUGS = (".mutants", ".tests.")
"""Parts of the names of the modules whose code stands in for a node's."""

SYMPTOMS = ("impl", "embedded", "harness", "trio", "httpx2", "wsproto")
"""The packages whose exceptions say how a node has behaved, such as a timeout or a failed setup."""

INJECTED_ERRORS = (OSError, MemoryError, SystemError, sqlite3.Error)
"""The simulated machine raises these in a node's calls: as faults, or because the node has misused it."""


def is_simulator_error(error: BaseException) -> bool:
    """Return whether the simulator's own code has raised an exception by accident."""
    is_not_simulated = isinstance(error, NotImplementedError)
    if _package_of(type(error).__module__) in SYMPTOMS and not is_not_simulated:
        return False

    stack = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    if isinstance(error, INJECTED_ERRORS) and any(map(_is_under_test, stack)):
        return False

    # A library's frames count for its caller.
    for module in reversed(stack):
        if _is_under_test(module):
            return False
        if _package_of(module) in SIMULATOR:
            return True
    return False


def _package_of(module: str) -> str:
    return module.removeprefix("telegraft.").partition(".")[0]


def _is_under_test(module: str) -> bool:
    return _package_of(module) in UNDER_TEST or any(part in module for part in INJECTED_BUGS)
