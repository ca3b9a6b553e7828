"""A standalone linearizability checker: ``check(model, operations)`` returns a verdict with its reason."""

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
        Order,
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
    "Order",
    "Outcome",
    "PartitionResult",
    "Record",
    "Result",
    "UNKNOWN",
    "Verdict",
]

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Import on first use. ``python -m linearizability`` runs this file before it can catch a crash, and an
        uncaught crash exits with 1, which means invalid."""
        for module in ("history", "model", "verdict", "checker") if name in __all__ else ():
            found = vars(import_module(f"{__name__}.{module}"))
            if name in found:
                return globals().setdefault(name, found[name])
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
