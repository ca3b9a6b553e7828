"""A standalone linearizability checker: does some order of the operations explain a recorded history?

    from linearizability import check
    from linearizability.formats import jsonl
    from linearizability.models import find

    result = check(find("cas-register"), jsonl.read("history.jsonl").operations, deadline_s=60)
    print(result.verdict, result.reason)

Theory of operation
-------------------
How a history passes through this package:

    formats       reads it from a file; ``recording`` takes it from a running program
    history       defines an operation; refuses operations that contradict themselves
    model         defines what the system may do; ``models`` holds the built-in ones
    checker       ``check()`` looks for one order of the operations that the model and the recorded times allow
      fast        ... with a polynomial check written for the model (``fast_paths``, ``log``)
      search      ... or with the general search
      monitors    ... which is cut short if a condition is broken that every linearizable history keeps
      inherited   ... but a subclass with rules of its own is not judged by those of the model in the box
      explanation if there is none: the few operations that contradict each other, and the state before
      review      refuses or warns where a built-in model seems to have misread the history
    verdict       the result
    command       the command line; ``report`` writes the page
      follow      reads a file still being written, and ``watch`` checks it meanwhile, by ``watched_parts``
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from linearizability.checker import check
    from linearizability.history import (
        UNKNOWN,
        CheckError,
        History,
        HistoryError,
        Operation,
        Outcome,
        Record,
    )
    from linearizability.model import Model, ModelError
    from linearizability.verdict import PartitionResult, Result, Verdict

__all__ = [
    "check",
    "CheckError",
    "History",
    "HistoryError",
    "Model",
    "ModelError",
    "Operation",
    "Outcome",
    "PartitionResult",
    "Record",
    "Result",
    "UNKNOWN",
    "Verdict",
]


if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Import on first use. ``python -m linearizability`` runs this file before it can catch a crash, and Python's
        exit code for one, 1, means invalid."""
        for module in ("history", "model", "verdict", "checker") if name in __all__ else ():
            found = vars(import_module(f"{__name__}.{module}"))
            if name in found:
                return globals().setdefault(name, found[name])
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
