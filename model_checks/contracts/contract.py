"""The ``@contract`` decorator, the result of exploring a contract, and lookup of contracts by name.

A contract is a top-level function that stays callable with ordinary values. Keep to what symbolic execution handles
well: integers, booleans and fixed-length tuples. Avoid symbolic dict keys, sets of symbols, strings, and bit operations
between symbols.
"""

import inspect
from collections.abc import Callable
from importlib import import_module
from typing import Any, NamedTuple, TypeAlias

from telegraft.model_checks.mutants import Bug, Replacement

Arguments: TypeAlias = dict[str, int | list[int]]

ATTRIBUTE = "__telegraft_contract__"


def bug(name: str, owner: object, attribute: str, wrong: Callable[[Any], Any]) -> Bug:
    """Return a bug that replaces an attribute of ``owner``, a class or module, with ``wrong(original)``."""
    return Bug(name, f"{attribute} is wrong: {name}", (Replacement(owner, attribute, wrong),))


class Contract(NamedTuple):
    """A predicate to verify by symbolic execution, with injected bugs that must each make it fail."""

    predicate: Callable[..., bool]
    source: str  # where the rule is from
    bugs: tuple[Bug, ...]
    is_slow: bool = False  # ``--quick`` omits it

    @property
    def name(self) -> str:
        return self.predicate.__name__

    @property
    def claim(self) -> str:
        """Return the first paragraph of the predicate's docstring."""
        return " ".join((inspect.getdoc(self.predicate) or "").partition("\n\n")[0].split())


CONFIRMED = "confirmed"  # holds on all paths
NO_COUNTEREXAMPLE = "no counterexample"  # on the paths explored within the budget
REFUTED = "refuted"  # the counterexample also fails in plain Python
UNKNOWN = "unknown"


class Exploration(NamedTuple):
    """The result of symbolically executing one contract, with or without an injected bug."""

    outcome: str
    paths: int = 0  # completed paths within the bounds
    seconds: float = 0.0  # CPU time of the worker process
    counterexample: Arguments | None = None
    answer: str = ""  # what the predicate returns or raises for the counterexample in plain Python
    reason: str = ""  # why it is unknown


def format_arguments(arguments: Arguments) -> str:
    return f"({', '.join(f'{name}={value}' for name, value in arguments.items())})"


def contract[Predicate: Callable[..., bool]](
    source: str, *bugs: Bug, is_slow: bool = False
) -> Callable[[Predicate], Predicate]:
    """Return a decorator that marks a predicate as a contract. ``source`` cites the rule's origin."""

    def decorate(predicate: Predicate) -> Predicate:
        setattr(predicate, ATTRIBUTE, Contract(predicate, source, bugs, is_slow))
        return predicate

    return decorate


def contracts_of(module: str) -> tuple[Contract, ...]:
    """Import a module and return its contracts in source order."""
    found = [getattr(value, ATTRIBUTE) for value in vars(import_module(module)).values() if hasattr(value, ATTRIBUTE)]
    return tuple(one for one in found if one.predicate.__module__ == module)


MODULES = tuple(
    f"telegraft.model_checks.contracts.{name}"
    for name in (
        "quorums",
        "elections",
        "logs",
        "replication",
        "durability",
        "commitment",
        "membership",
        "snapshots",
        "reads",
        "ids",
        "sessions",
        "pages",
        "frames",
    )
)


class NoSuchContract(LookupError):
    """No contract has the requested name."""


def all_contracts() -> tuple[Contract, ...]:
    return tuple(contract for module in MODULES for contract in contracts_of(module))


def find_contract(name: str) -> Contract:
    """Return the contract with this name, or raise ``NoSuchContract``."""
    contracts = {contract.name: contract for contract in all_contracts()}
    if name not in contracts:
        raise NoSuchContract(f"unknown contract {name!r}; expected one of {', '.join(contracts)}")
    return contracts[name]
