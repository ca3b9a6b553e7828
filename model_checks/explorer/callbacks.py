"""Refuses functions of a model whose results Python would silently misread.

A generator, a coroutine, a message and a list of conditions are all true, so a property that returns one would always
hold. Other values keep Python's meaning, as in ``state.leader and state.leader.term > 1``. So does any part of the
state, such as a leader's name or a queue of bits.
"""

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable, Iterator, Mapping, ValuesView
from dataclasses import fields, is_dataclass
from functools import wraps
from typing import Any

from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.spec.language import Eventually, Liveness, Property

FUNCTIONS = ("initial", "actions", "step", "properties", "within")

COLLECTIONS = (tuple, list, frozenset, set, Mapping, ValuesView)

GENERATOR_HINT = "use all() or any(), or decorate a generator of violations with telegraft.spec.language.no_violations"


def check_functions(specification: Any) -> None:
    """Raise ``ExplorerError`` if calling a function of the specification would not run it."""
    for name in (*FUNCTIONS, "part_within", "permute"):
        function = getattr(specification, name, None)
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise ExplorerError(f"{name} is async; the functions of a model must be synchronous")
        if name not in ("initial", "actions", "properties") and inspect.isgeneratorfunction(function):
            raise ExplorerError(f"{name} is a generator; it must return one value")


def strict_properties(properties: Iterable[Property]) -> tuple[Property, ...]:
    """Return the properties with callbacks that raise ``ExplorerError`` for an ambiguous result."""
    if isinstance(properties, Property) or not isinstance(properties, Iterable):
        raise ExplorerError(f"properties returned {_kind(properties)}; expected a list of properties")
    return tuple(map(_strict, properties))


def _strict(property_: Property) -> Property:
    if not isinstance(property_, Property):
        raise ExplorerError(f"{_kind(property_)} is not a property; write it as in Always(name, source, predicate)")
    subject = f"property {property_.name!r}"
    holds = _predicate(subject, property_.holds)
    if not isinstance(property_, Liveness):
        return property_._replace(holds=holds)
    if isinstance(property_, Eventually):
        property_ = property_._replace(after=_predicate(f"`after` of {subject}", property_.after))
    return property_._replace(
        holds=holds,
        assumes=_predicate(f"`assumes` of {subject}", property_.assumes),
        fair=_fairness(f"`fair` of {subject}", property_.fair),
        strongly_fair=_fairness(f"`strongly_fair` of {subject}", property_.strongly_fair),
    )


def _predicate(subject: str, function: Callable[..., Any]) -> Callable[..., bool]:
    if not callable(function):
        raise ExplorerError(f"{subject} is {_kind(function)}; expected a function that returns a bool")

    @wraps(function)
    def predicate(*arguments: Any) -> bool:
        result = function(*arguments)
        if result is True or result is False:
            return result
        if _has_clear_truth(result) or _is_part_of(result, arguments):
            return bool(result)
        hint = f": {GENERATOR_HINT}" if isinstance(result, Iterator | list) else ""
        raise _refusal(subject, result, f"a bool{hint}")

    return predicate


def _has_clear_truth(result: Any) -> bool:
    """Return whether the result is plain data, as in ``lambda c, state: state.messages``."""
    if isinstance(result, COLLECTIONS):
        return not any(isinstance(part, bool) for part in _parts(result))  # ``(condition, "message")`` is always true
    if isinstance(result, str):
        return not result  # so is ``condition or "message"``
    return not isinstance(result, Iterator | AsyncIterator | Awaitable) and not callable(result)


def _is_part_of(result: Any, whole: Any) -> bool:
    """Return whether the result was selected from a value. A computed one is another object, even if it is equal."""
    return result is whole or any(_is_part_of(result, part) for part in _parts(whole))


def _parts(value: Any) -> Iterable[Any]:
    if is_dataclass(value) and not isinstance(value, type):
        return (getattr(value, field.name) for field in fields(value))
    if isinstance(value, Mapping):
        return value.values()
    return value if isinstance(value, COLLECTIONS) else ()


def _fairness(subject: str, function: Callable[..., Any]) -> Callable[..., Hashable | None]:
    if not callable(function):
        raise ExplorerError(f"{subject} is {_kind(function)}; expected a function")

    def fair(constants: Any, action: Any) -> Hashable | None:
        result = function(constants, action)
        if isinstance(result, Iterator | AsyncIterator | Awaitable) or not isinstance(result, Hashable):
            raise _refusal(subject, result, "a fairness class, such as the action's name, or None")
        return None if result is False else result  # as a class, False would make the unfair actions fair

    return fair


def _refusal(subject: str, result: Any, expected: str) -> ExplorerError:
    if inspect.iscoroutine(result):
        result.close()  # or Python warns that it was never awaited
    return ExplorerError(f"{subject} returned {_kind(result)}, but must return {expected}")


def _kind(value: Any) -> str:
    return "None" if value is None else f"a value of type {type(value).__name__}"
