"""Models locks: ``mutex``, ``fenced-lock`` and ``lease``. All start free.

A ``mutex`` takes ``("acquire", anything)`` and ``("release", anything)``. The reply false means that an acquire found
it held, or that the releasing client did not hold it; ``partition`` rewrites these to the read-only inputs
``("refused", None)`` and ``("not released", None)``. Any other release is legal only while it is held. The model
ignores which client holds it, because a client gets a new process number after a timeout. If every process releases
only what it acquired, ``fast_path`` decides.

In a ``fenced-lock``, an acquire returns a token greater than all earlier ones, or false if the lock is held. The first
token may be any integer. ``renew`` and ``release`` take the token and return whether it was still valid. A ``lease``
may also expire at any time. A rejected token never becomes valid again. ``token_monitor`` finds common violations.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from linearizability.fast_check import FastResult, Monitor
from linearizability.history import UNKNOWN, Operation, Outcome, rewrite
from linearizability.model import OUTCOME_UNKNOWN, WHOLE, Model, outcome_suffix, project_by_partition
from linearizability.models.initial_value_matching import require_initial
from linearizability.models.lock import fast_path
from linearizability.models.operation_parsing import invalid_value, parse_request, reject_reply, require_acknowledgment
from linearizability.subclass_overrides import built_in
from linearizability.values import as_integer
lazy from linearizability.models.lock.token_monitor import TokenMonitor

MUTEX_OPERATIONS = ("acquire", "release")

REFUSALS = {"refused": "acquire, refused", "not released": "release, refused"}
"""The rewritten names of operations that returned false, with their descriptions."""


@built_in
class Mutex(Model[bool]):
    """A mutex. The state is whether it is held."""

    name = "mutex"

    def init(self) -> bool:
        return False

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        require_initial(type(initial) is bool, "a mutex", initial, "Give true if it was held, false if it was free")
        return [(("acquire", None), UNKNOWN)] if initial else []

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_normalize_mutex(op) for op in operations]}

    projections = project_by_partition

    def step(self, state: bool, input: Any, output: Any) -> Iterable[bool]:
        f, _ = input
        if f == "not released":
            return (state,)
        if f == "refused":
            return (True,) if state else ()
        if f == "release":
            return (False,) if state else ()
        return (True,) if output is UNKNOWN or not state else ()

    def observes(self, input: Any, output: Any) -> bool:
        return True

    def is_read_only(self, input: Any) -> bool:
        return input[0] in REFUSALS

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return fast_path.check(operations, tick)

    def describe_operation(self, operation: Operation) -> str:
        f, _ = operation.input
        if f in REFUSALS:
            return REFUSALS[f]
        return str(f) + (OUTCOME_UNKNOWN if operation.outcome is not Outcome.OK or operation.output is UNKNOWN else "")

    def describe_state(self, state: bool) -> str:
        return "held" if state else "free"


def _normalize_mutex(op: Operation) -> Operation:
    f, value = parse_request(op.input, MUTEX_OPERATIONS, op.index)
    output = op.output
    if output is False:
        f = "refused" if f == "acquire" else "not released"
        output = None
    else:
        require_acknowledgment(op, value, "for a refusal")
        if output is not UNKNOWN or f == "release":
            output = None
    return rewrite(op, (f, None), output)


LEASE_OPERATIONS = ("acquire", "renew", "release")


class LeaseState(NamedTuple):
    """The state of a fenced lock or lease. ``in_force`` means that the newest token is valid.

    If ``is_seen``, that token is ``latest``. Otherwise the reply with the token was lost, and the token is at least
    ``latest`` and not in ``excluded``.
    """

    latest: float = -math.inf
    in_force: bool = False
    is_seen: bool = True
    excluded: frozenset[int] = frozenset()

    def without(self, token: int) -> LeaseState:
        """Return the state after learning that the newest token, whose reply was lost, is not ``token``."""
        latest = self.latest
        excluded = self.excluded | {token}
        while latest in excluded:
            latest += 1
        return self._replace(latest=latest, excluded=frozenset(other for other in excluded if other > latest))


@built_in
class FencedLock(Model[LeaseState]):
    name = "fenced-lock"
    expires = False

    def init(self) -> LeaseState:
        return LeaseState()

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = type(as_integer(initial)) is int
        require_initial(is_valid, f"a {self.name}", initial, "Give the token that was valid")
        return [(("acquire", None), initial)]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_normalize_lease(op) for op in operations]}

    projections = project_by_partition

    def step(self, state: LeaseState, input: Any, output: Any) -> Iterable[LeaseState]:
        f, token = input
        latest, in_force, is_seen, excluded = state
        if f == "acquire":
            if output is False:
                return (state,) if in_force else ()
            if in_force and not self.expires:
                return (state,) if output is UNKNOWN else ()
            if output is UNKNOWN:
                granted = LeaseState(latest + 1, True, False)
                return (state, granted) if in_force else (granted,)
            return (LeaseState(output, True),) if output > latest else ()

        may_be_current = in_force and (token == latest if is_seen else token >= latest and token not in excluded)
        if not may_be_current:
            return (state,) if output is UNKNOWN or not output else ()

        done = LeaseState(token, f == "renew")
        if output is not UNKNOWN and output:
            return (done,)

        # A refusal says that the token was not in force; that of a lease may have ended just before.
        others = () if is_seen else (state.without(token),)
        ended = (LeaseState(token, False),) if self.expires else ()
        if output is UNKNOWN:
            return (done, *others, *ended)
        return (*others, *ended)

    def observes(self, input: Any, output: Any) -> bool:
        return True

    def only_reads(self, input: Any, output: Any) -> bool:
        return input[0] == "acquire" and output is False

    def new_monitor(self) -> Monitor:
        return TokenMonitor(self.describe_operation, expires=self.expires)

    def describe_operation(self, operation: Operation) -> str:
        f, token = operation.input
        request = f if f == "acquire" else f"{f} {token}"
        suffix = outcome_suffix(operation)
        if operation.output is UNKNOWN:
            return f"{request}, reply unknown{suffix}"
        if operation.output is False:
            return f"{request}, refused{suffix}"
        return f"{request}: token {operation.output}{suffix}" if f == "acquire" else request + suffix

    def describe_state(self, state: LeaseState) -> str:
        bound = "" if state.latest == -math.inf else f" of at least {state.latest}"
        token = f"token {state.latest}" if state.is_seen else f"a token{bound} that no client saw"
        if state.excluded:
            token += f", none of {sorted(state.excluded)}"
        if state.in_force:
            return f"held with {token}"
        return "free" if state == LeaseState() else f"free, after {token}"


@built_in
class ExpiringLease(FencedLock):
    name = "lease"
    expires = True


def _normalize_lease(op: Operation) -> Operation:
    """Rewrite the reply to a token or a boolean. Raise ``HistoryError`` for an invalid operation."""
    f, token = parse_request(op.input, LEASE_OPERATIONS, op.index)
    token = as_integer(token)
    output = as_integer(op.output)
    if f == "acquire":
        token = None
        if output is not UNKNOWN and output is not False and type(output) is not int:
            reject_reply(op, "the token, an integer, or false if another client holds the lock")
            output = UNKNOWN
    elif type(token) is not int:
        raise invalid_value(op, "Give the token, an integer")
    elif output is not UNKNOWN and type(output) is not bool:
        if output is not None and output != token:
            reject_reply(op, "true, null or the token for success, or false")
        output = True
    return rewrite(op, (f, token), output)
