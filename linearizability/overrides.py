"""Tells a model in the box from a subclass of it with rules of its own; see ``inherited``."""

from __future__ import annotations

from typing import Any, TypeVar

from linearizability.model import Model

Method = TypeVar("Method")

IN_THE_BOX = "linearizability.models."

OURS = (IN_THE_BOX, "linearizability.model_wrappers")


def has_own_step(model: Model[Any]) -> bool:
    """Whether its ``step`` is not that of a model in the box."""
    return not _is_ours(type(model).step)


def has_own_rules(model: Model[Any]) -> bool:
    """Whether its ``init`` or its ``step`` is not that of a model in the box."""
    return has_own_step(model) or not _is_ours(type(model).init)


def is_foreign(model: Model[Any], method: object) -> bool:
    """Whether this method of the model was written for other rules. One that ``holds_from_any_state`` minds only the
    ``step``."""
    is_other = has_own_step if getattr(method, "holds_from_any_state", False) else has_own_rules
    return _is_ours(method) and is_other(model)


def holds_from_any_state(method: Method) -> Method:
    """Marks a method of a model in the box that is right for any ``init``."""
    vars(method)["holds_from_any_state"] = True
    return method


def can_look_ahead(model: Model[Any], method: object) -> bool:
    """Whether the model's ``leads_to`` or ``prepares``, which speak of steps alone, were written for its ``step``."""
    return not (_is_ours(method) and has_own_step(model))


def splits_as_in_the_box(model: Model[Any]) -> bool:
    """Whether its ``partition`` is that of a model in the box."""
    return _is_ours(type(model).partition, (IN_THE_BOX,))


def _is_ours(method: object, modules: tuple[str, ...] = OURS) -> bool:
    return str(getattr(method, "__module__", "")).startswith(modules)
