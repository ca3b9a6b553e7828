"""Decides whether an exception is a mistake of the simulator, or a finding about the code under test."""

from __future__ import annotations

import traceback

from harness.simulation.code_coverage import PREFIX

UNDER_TEST = ("impl.", "model_checks.mutants.")
SIMULATOR = ("harness.", "spec.", "model_checks.", "linearizability.")

INJECTED_ERRORS = (OSError, MemoryError, SystemError)
"""The simulated machine raises these on purpose: as faults, or because a node has misused it."""


def is_simulator_error(error: BaseException) -> bool:
    """Return whether the simulator's own code has raised an exception by accident.

    What it raises on purpose is one of ``INJECTED_ERRORS``, or has a class that is not built in.
    """
    if isinstance(error, INJECTED_ERRORS) or type(error).__module__ != "builtins":
        return False

    # A library's frames count for its caller.
    for frame, _ in reversed(list(traceback.walk_tb(error.__traceback__))):
        module = frame.f_globals.get("__name__", "").removeprefix(PREFIX)
        if module.startswith(UNDER_TEST) or ".tests." in module:  # tests inject bugs too
            return False
        if module.startswith(SIMULATOR):
            return True
    return False
