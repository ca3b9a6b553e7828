"""Checks that ``Model.step`` returns a collection of states.

Theory of operation
-------------------
A step that returns something else is a mistake that may go unnoticed. A string is a collection of its characters; and
the pair ``(ok, state)``, which Porcupine's models return, is a collection of two states, so that every reply has an
explanation. Both may also be intended: a coin that was flipped is in one of the states ``(False, True)``. So an answer
is refused only if it cannot be intended, and is otherwise taken literally:

* A truth value cannot be a state if the other states are numbers or collections, unless the request or the reply holds
  a truth value.
* Otherwise the order that was found decides (``require_choice``). If every step of it returns such a pair, the pairs
  are also read as Porcupine's. If that reading forbids the order, the verdict depends on the reading: the model is
  refused if no state is a truth value or None; otherwise there is a warning.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Sequence
from typing import Any, TypeGuard

from linearizability.history import Operation
from linearizability.model import Model, ModelError

ADVICE = "Return a list of the states that are possible afterwards: [state], or [] if the reply is impossible"

NUMBERS_AND_COLLECTIONS = frozenset({int, float, tuple, list, dict, set, frozenset})


def require_states(model: Model[Any], known: Sequence[Any], input: Any, output: Any, answer: Any) -> None:
    """Raises ``ModelError`` if this cannot be an answer to ``input`` and ``output``. ``known``: states of the model."""
    if not isinstance(answer, Iterable):
        raise _refusal(model, input, answer, "which is no collection of states")
    if isinstance(answer, str | bytes) and len(answer) > 1:
        if any(isinstance(state, str | bytes) and len(state) != 1 for state in known):
            raise _refusal(model, input, answer, "which is no collection of states")
        _warn(model, "a text, and each of its characters counts as a possible state")
    if (
        _is_pair(answer)
        and NUMBERS_AND_COLLECTIONS.issuperset(map(type, (*known, answer[1])))
        and not _has_truth_value((input, output))
    ):
        raise _refusal(model, input, answer, "which looks like (ok, state)")


def note_truth_value(error: Exception, initial: Any, states: Iterable[Any]) -> None:
    """Add a note to the error of a step that got a truth value as its state, if the initial state is not one."""
    if type(initial) is not bool and any(type(state) is bool for state in states):
        error.add_note(
            f"The step was given a truth value that it had returned: is that the ok of (ok, state)? {ADVICE}"
        )


def require_choice(model: Model[Any], order: Sequence[Operation]) -> None:
    """Raises ``ModelError`` if the model allows this order only because it returns (ok, state); warns if it may."""
    state = model.init()
    states = [state]
    denied: tuple[Any, Any] | None = None
    for op in order:
        answer = model.step(state, op.input, op.output)
        if not _is_pair(answer):
            return
        is_allowed, state = answer
        states.append(state)
        if not is_allowed and denied is None:
            denied = op.input, answer
    if denied is None:
        return
    if not any(state is None or type(state) is bool for state in states):
        raise _refusal(model, *denied, "and a pair at every other step: that looks like (ok, state)")
    _warn(model, "a pair like (ok, state) at every step, and both count as possible states")


def _is_pair(answer: object) -> TypeGuard[tuple[bool, Any]]:
    return type(answer) is tuple and len(answer) == 2 and type(answer[0]) is bool


def _has_truth_value(value: Any) -> bool:
    if isinstance(value, dict):
        return any(map(_has_truth_value, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_has_truth_value, value))
    return type(value) is bool


def _refusal(model: Model[Any], input: Any, answer: Any, why: str) -> ModelError:
    name = model.name or type(model).__name__
    return ModelError(f"the step of model {name!r} returned {answer!r} for {input!r}, {why}. {ADVICE}")


def _warn(model: Model[Any], what: str) -> None:
    """Python shows the same warning once."""
    name = model.name or type(model).__name__
    warnings.warn(f"the step of model {name!r} returns {what}. {ADVICE}", stacklevel=2)
