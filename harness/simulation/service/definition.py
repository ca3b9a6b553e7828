"""Defines what a user writes to have a state machine simulated."""

import inspect
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import KW_ONLY, dataclass
from random import Random
from typing import Any, Protocol

from linearizability.model import Model
lazy from telegraft.impl.node.service import Consistency


class Client(Protocol):
    """A simulated client of your service. Its calls are retried on random nodes until their outcome is known."""

    number: int
    """Identifies the client, from 0."""
    random: Random
    """The source of all its choices, so that a seed repeats them."""

    @property
    def version(self) -> int:
        """The version that the cluster has reached. Later commands are applied under at least this one."""
        ...

    async def execute(self, command: Any) -> Any:
        """Apply a command exactly once, and return its result. Raises ``Refused``."""
        ...

    async def query(self, query: Any = None, *, consistency: Consistency = "linearizable") -> Any:
        """Return the answer to a query, or raise the exception of your ``query`` method."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Wait in simulated time."""
        ...


@dataclass(frozen=True)
class Service:
    """A state machine, what its clients do, and what must hold."""

    machine: Callable[[], Any]
    """The class of the state machine, or a function that returns a new one."""
    operations: Callable[[Client], Awaitable[object]]
    """An async function that each client calls again and again. It may assert. An uncaught ``Refused`` ends a call."""
    _: KW_ONLY
    invariants: Sequence[Callable[[Any], object]] = ()
    """Functions that get the state machine after each command, and assert or return whether it is correct."""
    model: Model[Any] | str | None = None
    """A ``linearizability.Model``, or the name of a built-in one, against which the clients' history is checked."""
    upgrade: Callable[[], Any] | None = None
    """Like ``machine``, for the next version. Each run then has a rolling upgrade."""
    version: int = 1
    """The option ``version`` of the nodes that run ``machine``. Those that run ``upgrade`` have the next number."""

    def __post_init__(self) -> None:
        for factory in (self.machine,) if self.upgrade is None else (self.machine, self.upgrade):
            if not callable(factory):
                raise TypeError(f"each node needs its own state machine: pass a class, not a {type(factory).__name__}")
        if not inspect.iscoroutinefunction(self.operations):
            raise TypeError("operations must be a function like `async def operations(client)`")
        if not isinstance(self.invariants, Sequence) or not all(map(_is_plain_function, self.invariants)):
            raise TypeError("invariants must be a list of functions like `def invariant(machine)`")
        if type(self.version) is not int or not 1 <= self.version < 2**31 - 1:
            raise ValueError(f"Invalid version {self.version!r}; expected an integer from 1")


def _is_plain_function(value: object) -> bool:
    """Return whether calling ``value`` runs its body. A coroutine or a generator would always count as true."""
    return callable(value) and not inspect.iscoroutinefunction(value) and not inspect.isgeneratorfunction(value)
