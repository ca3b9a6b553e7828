"""The notation of the protocol: a subset of Python that runs as it is and has a meaning in first-order logic.

Expressions use ``and``, ``or``, ``not``, ``implies``, ``==`` and ``!=``, the order of terms, ``in`` on a group, table
lookups, calls, and ``all`` or ``any`` over a group or over a whole sort (``s.servers``, ``s.terms``, ``s.logs``,
``s.groups``). A function names values and returns one. An action also calls ``require``, and then assigns to tables.
The annotation of a parameter names its sort. The translator refuses everything else.
"""

from collections.abc import Callable
from types import ModuleType
from typing import Any, NamedTuple, TypeAlias

Statement: TypeAlias = Callable[..., bool]


class Table[K, V](dict[K, V]):
    """A variable of the protocol: a total function that has its initial value wherever nothing was assigned."""

    __slots__ = ("initial",)

    def __init__(self, initial: V) -> None:
        self.initial = initial

    def __missing__(self, key: K) -> V:
        return self.initial


def implies(premise: bool, conclusion: bool) -> bool:
    return not premise or conclusion


def primitive[F: Callable[..., Any]](function: F) -> F:
    """Mark a function whose body the solver does not see. It knows only what the axioms say about it."""
    vars(function)["is_primitive"] = True
    return function


class Fact(NamedTuple):
    """A statement that is claimed for all values of its parameters."""

    holds: Statement
    induction: str = ""  # the parameter, a term or a log, for whose smaller values the proof assumes the statement
    is_basic: bool = False

    @property
    def name(self) -> str:
        return self.holds.__name__.replace("_", " ")


def basic_fact(statement: Statement) -> Fact:
    """Declare an axiom or invariant that every proof may use."""
    return Fact(statement, is_basic=True)


def fact(statement: Statement) -> Fact:
    """Declare a statement that a proof must ask for with ``use``, because it would slow down the other proofs."""
    return Fact(statement)


def by_induction(parameter: str) -> Callable[[Statement], Fact]:
    """Declare a lemma that is proved by induction. The parameters before the named one stay fixed."""
    return lambda statement: Fact(statement, induction=parameter)


def use(known: Fact, /, **arguments: object) -> None:
    """Give the solver an axiom, an invariant or an earlier lemma: for these arguments, and all values of the others.

    This is a hint. It is no part of the statement that contains it, and a wrong one cannot prove anything false.
    """


def facts_of(*modules: ModuleType) -> list[Fact]:
    """Return the facts that these modules declare, in order."""
    return [value for module in modules for value in vars(module).values() if isinstance(value, Fact)]
