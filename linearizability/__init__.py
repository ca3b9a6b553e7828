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
