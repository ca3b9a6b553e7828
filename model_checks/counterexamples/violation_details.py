"""What is wrong where a property is violated, in words: which server, which entry, which value.

Theory of operation
-------------------
A specification may say it itself (``Narrated.missed``), and so may a property: ``holds.problems``, called like
``holds``, gives the words (see ``spec.raft.correctness_properties.unless``). Otherwise the first sentence of the
property's docstring is shown, with the servers for which it does not hold.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from types import FunctionType
from typing import Any

from model_checks.counterexamples.behavior import Behaviour
from spec.language import EachPair, EachServer, EachServerStep, EachStep, Eventually, Property, SometimesStep


def missed(specification: Any, constants: Any, checked: Property, path: Behaviour, since: int | None) -> str:
    """What is wrong where ``checked`` was first violated, or for a liveness property at the end; "" if there is nothing
    to say."""
    last = len(path.states) - 1
    number = last if isinstance(checked, Eventually) or since is None else since
    before, action, state = path.step_to(number)
    offered = getattr(specification, "missed", None)
    if callable(offered):
        words = str(offered(constants, checked.name, before, state))
        if words:
            return words
    return problem(constants, checked, before, action, state)


def holds(constants: Any, checked: Property, before: Any, action: Any, state: Any) -> bool:
    """Whether a property holds in a state, or in the step to it; also whether that reaches a ``Sometimes``."""
    answers = (checked.holds(constants, *about) for _, about in asked(checked, before, action, state))
    return any(answers) if isinstance(checked, SometimesStep) else all(answers)


def problem(constants: Any, checked: Property, before: Any, action: Any, state: Any) -> str:
    """What is wrong in a state, or in the step to it, that violates this property."""
    wrong = [
        (ids, about) for ids, about in asked(checked, before, action, state) if not checked.holds(constants, *about)
    ]
    problems = getattr(checked.holds, "problems", None)
    if problems is not None:
        return next((words for _, about in wrong for words in problems(constants, *about)), "")
    sentence = " ".join((checked.holds.__doc__ or "").split()) if isinstance(checked.holds, FunctionType) else ""
    sentence = sentence.partition(". ")[0].rstrip(".")
    named = wrong[0][0] if isinstance(checked, EachPair) else [i for ids, _ in wrong for i in ids]
    whom = f"server{'s' if len(named) > 1 else ''} {' and '.join(map(str, named))}" if named else ""
    if not sentence:
        return f"it does not hold of {whom}" if whom else ""
    return f"not so of {whom}: {sentence}" if whom else f"not so: {sentence}"


def asked(checked: Property, before: Any, action: Any, state: Any) -> Iterator[tuple[tuple[int, ...], tuple[Any, ...]]]:
    """The calls of ``holds`` for a state or step: the servers concerned, and the arguments after the constants."""
    match checked:
        case EachServer():
            yield from (((i,), (i, server)) for i, server in enumerate(state.servers, 1))
        case EachServerStep() | SometimesStep():
            pairs = enumerate(zip(before.servers, state.servers, strict=True), 1)
            yield from (((i,), (i, old, action, new)) for i, (old, new) in pairs)
        case EachPair():
            for (i, one), (j, other) in combinations(enumerate(state.servers, 1), 2):
                yield (i, j), (i, one, j, other)
        case EachStep():
            yield (), (before, action, state)
        case _:
            yield (), (state,)
