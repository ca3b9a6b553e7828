"""A standalone linearizability checker: ``check(model, operations)`` returns a verdict with its reason."""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import TYPE_CHECKING, Any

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

_MOVED = {
    "ci_report": "display.ci_report",
    "closing_lines": "display.closing_lines",
    "explanation": "explaining.explanation",
    "failed_writes": "causes.failed_writes",
    "fast": "fast_check",
    "finding": "explaining.finding",
    "initial_hint": "command.initial_hint",
    "log.decision": "log.solver",
    "misread_warnings": "misreading.misread_warnings",
    "models.cas_register": "models.register",
    "models.collection": "models.queue",
    "models.lease": "models.lock",
    "models.map": "models.kv",
    "models.mutex": "models.lock",
    "models.ranked_queue": "models.queue",
    "models.whole_kv": "models.kv",
    "output": "display.output",
    "packed_sets": "values.packed_sets",
    "progress": "display.progress",
    "search.lookahead": "search.just_in_time",
    "subclass_overrides": "contracts.subclass_overrides",
    "summary": "command.summary",
    "trials": "causes.trials",
    "unread_fields": "misreading.unread_fields",
    "value_sources": "causes.value_sources",
    "wrapped": "model_wrappers",
}
"""The released name of each module that has moved, and its current name. This package is also distributed
alone, so it cannot use the table in ``telegraft.compat``."""


class _MovedModules:
    """Import hook that makes each former module name in ``_MOVED`` an alias of the module's current name."""

    def find_spec(self: Any, fullname: str, path: object = None, target: object = None) -> ModuleSpec | None:
        package, _, name = fullname.partition(".")
        return ModuleSpec(fullname, self) if package == __name__ and name in _MOVED else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Return None, so that Python creates an empty module, which ``exec_module`` replaces with the real one."""

    def exec_module(self, placeholder: ModuleType) -> None:
        sys.modules[placeholder.__name__] = import_module(f"{__name__}.{_MOVED[placeholder.__name__.split('.', 1)[1]]}")


sys.meta_path.append(_MovedModules())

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
