"""Defines the interface of a user's state machine."""

import inspect
from annotationlib import Format
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

from telegraft.impl.runtime.config import ConfigError

DIGEST_ADVICE = """\
Replicas compare its result to find and repair a wrong state. Return the data that snapshot() saves, for example:

    def state_digest(self):
        return self.balances, self.last_id

Leave out caches, and do not pickle or compress the result. See `telegraft manual embedding/library`"""


@dataclass(frozen=True, slots=True)
class Context:
    """What the log says about a command. It is the same on every replica and in every replay."""

    index: int  # the command's position in the log, which only grows, so it can serve as a fencing token
    time_ms: int  # the cluster's Unix time when the command was logged; it never decreases
    version: int  # the newest ``version`` that every member had by then; it never decreases


class StateMachine(Protocol):
    """The state to replicate. Its methods run one at a time, on any thread, and must not block."""

    def apply(self, command: Any, /) -> Any:
        """Apply a command deterministically and return its result.

        If the method requires a second argument, it gets the command's ``Context``.

        Raise ``Refused``, before changing anything, to reject the command. Any other exception stops the node."""
        ...

    def query(self, query: Any, /) -> Any:
        """Answer a query without changing the state. An exception propagates to the caller."""
        ...

    def snapshot(self) -> bytes:
        """Serialize the whole state."""
        ...

    def restore(self, snapshot: bytes, /) -> None:
        """Replace the whole state with a snapshot, which may come from another node."""
        ...

    def state_digest(self) -> Any:
        """Return a value that is equal exactly if the states are, also in another process and after ``restore``.

        It may be anything that a command can return, of any size. The order of its dicts and sets is ignored."""
        ...


class StateMachineWithContext(Protocol):
    """A ``StateMachine`` whose ``apply`` takes the context."""

    def apply(self, command: Any, context: Context, /) -> Any: ...

    def query(self, query: Any, /) -> Any: ...

    def snapshot(self) -> bytes: ...

    def restore(self, snapshot: bytes, /) -> None: ...

    def state_digest(self) -> Any: ...


class StateMachineError(Exception):
    """The node has stopped because a method of the state machine failed, with the reason in ``__cause__``, or
    because its code does not fit its data."""


class ReplayMismatch(StateMachineError):
    """The node has stopped because its code gave another result or state than its log or snapshot has recorded."""


class ResultError(Exception):
    """The command or query succeeded, but its result is unserializable, too large or no longer stored."""


def check_machine(machine: object) -> None:
    """Raise ``ConfigError`` unless the object has the methods of a state machine."""
    if isinstance(machine, type):
        raise ConfigError(f"The state machine must be an instance, not a class; pass {machine.__name__}()")
    for name in ("apply", "query", "snapshot", "restore"):
        method = getattr(machine, name, None)
        if not callable(method) or inspect.iscoroutinefunction(method):
            raise ConfigError(f"The state machine must be an object with a synchronous method {name}()")
    if not has_digest(machine):
        raise ConfigError(f"{type(machine).__name__} needs a synchronous method state_digest(). {DIGEST_ADVICE}")


def has_digest(machine: object) -> bool:
    """Return whether the object has a usable ``state_digest``."""
    method = getattr(machine, "state_digest", None)
    stubs = StateMachine.state_digest, StateMachineWithContext.state_digest
    if getattr(method, "__func__", None) in stubs:
        return False  # it is inherited from a protocol, and would make all states equal
    return callable(method) and not inspect.iscoroutinefunction(method)


def check_factory(factory: Callable[[], object], machine: object) -> None:
    """Raise ``ConfigError`` unless ``factory`` creates state machines other than ``machine``."""
    try:
        created = [factory(), factory()]
    except Exception as error:
        raise ConfigError(f"machine_factory fails: {error!r}") from error
    check_machine(created[0])
    if len({id(machine), *map(id, created)}) < 3:
        raise ConfigError("machine_factory must return a new state machine on each call")


def takes_context(machine: StateMachine | StateMachineWithContext) -> bool:
    """Return whether ``apply`` requires a second argument. An optional one may serve the program's own purposes."""
    # An annotation may name something that only a type checker imports.
    signature = partial(inspect.signature, machine.apply, annotation_format=Format.FORWARDREF)
    try:
        parameters = signature(follow_wrapped=False).parameters.values()
        if any(parameter.kind is parameter.VAR_POSITIONAL for parameter in parameters):  # as in most decorators
            parameters = signature().parameters.values()
    except ValueError:  # some built-in functions have no signature
        return False
    positional = [parameter for parameter in parameters if parameter.kind <= parameter.POSITIONAL_OR_KEYWORD]
    return len(positional) > 1 and positional[1].default is inspect.Parameter.empty
