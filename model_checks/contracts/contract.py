"""Contracts: functions that return True, each with planted bugs that must make it return False.

Theory of operation
-------------------
``@contract(...)`` attaches a ``Contract`` to the function and does not change the function, so that it can be called
with numbers like any other. The function stands at the top level of a module, its parameters are ints and bools, and
its docstring holds the bounds. Keep to what symbolic execution is good at: integers, truth values, tuples of fixed
length; no dictionaries with symbolic keys, no sets of symbols, no strings, no bit operations between symbols.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any, NamedTuple, TypeAlias, TypeVar

from model_checks.mutants import Bug, Replacement

Predicate = TypeVar("Predicate", bound=Callable[..., bool])

Numbers: TypeAlias = dict[str, int | list[int]]
"""Arguments of a predicate by name."""

ATTRIBUTE = "__telegraft_contract__"


def bug(name: str, owner: object, attribute: str, wrong: Callable[[Any], Any]) -> Bug:
    """A bug for a contract: ``wrong`` makes the wrong function from that of ``owner``, a class or module."""
    return Bug(name, f"{attribute} is wrong: {name}", (Replacement(owner, attribute, wrong),))


class Contract(NamedTuple):
    """One function to be explored."""

    predicate: Callable[..., bool]
    source: str  # where the rule is from
    planted: tuple[Bug, ...]  # the contract must refute each of them

    @property
    def name(self) -> str:
        return self.predicate.__name__

    @property
    def claim(self) -> str:
        """The first sentence of the docstring."""
        return " ".join((inspect.getdoc(self.predicate) or "").partition("\n\n")[0].split())


CONFIRMED = "confirmed"  # over all paths
NO_COUNTEREXAMPLE = "no counterexample"  # on the paths that the budget sufficed for
REFUTED = "refuted"  # by numbers that refute it in plain Python, too
UNKNOWN = "unknown"  # nothing was shown


class Explored(NamedTuple):
    """The result of one exploration."""

    outcome: str
    paths: int = 0  # within the bounds, followed to their end
    seconds: float = 0.0  # of processor time, of the whole process
    counterexample: Numbers | None = None
    answer: str = ""  # of the contract to the counterexample, in plain Python
    reason: str = ""  # why it is unknown


def contract(source: str, *planted: Bug) -> Callable[[Predicate], Predicate]:
    """Make a contract of a predicate. ``source``: the section that the rule is from."""

    def make(predicate: Predicate) -> Predicate:
        setattr(predicate, ATTRIBUTE, Contract(predicate, source, planted))
        return predicate

    return make


def contracts_of(module: str) -> tuple[Contract, ...]:
    """The contracts of an imported module, in the order in which they stand there."""
    made = [getattr(value, ATTRIBUTE) for value in vars(sys.modules[module]).values() if hasattr(value, ATTRIBUTE)]
    return tuple(one for one in made if one.predicate.__module__ == module)
