"""What a model with rules of its own may inherit from a model in the box.

Theory of operation
-------------------
Fast checks, online forms and monitors know the rules of their model by heart, and never call its ``step``. So they say
nothing of a subclass with a ``step`` or an ``init`` of its own: a queue that may lose values, a counter that wraps
around. Of an inherited fast check only an order is used, and only if the subclass allows it. All else is left to the
search.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from linearizability.fast import FastCheck, FastResult, Monitor, Online
from linearizability.history import Operation
from linearizability.model import Model
from linearizability.search.witness import objection
from linearizability.verdict import Verdict

OURS = ("linearizability.models.", "linearizability.wrapped")


def has_own_rules(model: Model[Any]) -> bool:
    """Whether its ``init`` or its ``step`` is not that of a model in the box."""
    return not (_is_ours(type(model).init) and _is_ours(type(model).step))


def fast_check_of(model: Model[Any]) -> FastCheck:
    """Stands for ``model.fast_check``."""

    def replayed(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        found = model.fast_check(operations, tick)
        if found is None or found.verdict is not Verdict.VALID or objection(model, operations, found.order, tick):
            return None
        return replace(found, is_replayed=True)

    return replayed if _is_foreign(model, type(model).fast_check) else model.fast_check


def fast_whole_of(model: Model[Any]) -> FastCheck:
    """Stands for ``model.fast_whole``."""
    return (lambda operations, tick: None) if _is_foreign(model, type(model).fast_whole) else model.fast_whole


def online_of(model: Model[Any]) -> Online | None:
    """Stands for ``model.online()``."""
    return None if _is_foreign(model, type(model).online) else model.online()


def monitor_of(model: Model[Any]) -> Monitor | None:
    """Stands for ``model.new_monitor()``."""
    return None if _is_foreign(model, type(model).new_monitor) else model.new_monitor()


def _is_foreign(model: Model[Any], method: object) -> bool:
    """Whether this method of the model was written for other rules."""
    return _is_ours(method) and has_own_rules(model)


def _is_ours(method: object) -> bool:
    return str(getattr(method, "__module__", "")).startswith(OURS)
