"""What a model with rules of its own may inherit from a model in the box.

Theory of operation
-------------------
Fast checks, online forms and monitors know the rules of their model by heart, and never call its ``step``. So they say
nothing of a subclass with a ``step`` or an ``init`` of its own: a queue that may lose values, a counter that wraps
around. Of an inherited fast check only an order is used, and only if the subclass allows it. All else is left to the
search, which does without an inherited ``leads_to`` and ``prepares``. Partitions by key or by element are inherited:
they say what a state is.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from typing import Any

from linearizability.fast_check import FastCheck, FastResult, Monitor, Online
from linearizability.history import Operation
from linearizability.model import Model
from linearizability.overrides import is_foreign
from linearizability.search.step_validation import require_choice
from linearizability.search.witness import objection
from linearizability.verdict import Verdict


def fast_check_of(model: Model[Any]) -> FastCheck:
    """Stands for ``model.fast_check``."""

    def replayed(operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        found = model.fast_check(operations, tick)
        if found is None or found.verdict is not Verdict.VALID or objection(model, operations, found.order, tick):
            return None
        require_choice(model, found.order)
        return replace(found, is_replayed=True)

    return replayed if is_foreign(model, type(model).fast_check) else model.fast_check


def fast_whole_of(model: Model[Any]) -> FastCheck:
    """Stands for ``model.fast_whole``."""
    return (lambda operations, tick: None) if is_foreign(model, type(model).fast_whole) else model.fast_whole


def online_of(model: Model[Any]) -> Online | None:
    """Stands for ``model.online()``."""
    return None if is_foreign(model, type(model).online) else model.online()


def about_of(model: Model[Any], operation: Operation) -> tuple[Hashable, int] | None:
    """Stands for ``model.about(operation)``."""
    return None if is_foreign(model, type(model).about) else model.about(operation)


def monitor_of(model: Model[Any]) -> Monitor | None:
    """Stands for ``model.new_monitor()``."""
    return None if is_foreign(model, type(model).new_monitor) else model.new_monitor()
