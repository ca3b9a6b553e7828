"""A lock whose holders get a fencing token, and a lease, which also ends by itself.

Theory of operation
-------------------
An *acquire* is answered with a token, a number greater than all before, or with false: another client has it. ``renew``
and ``release`` name the token. They are answered with true if it was still the one in force, and with false if not.

A ``fenced-lock`` is held until it is released. A ``lease`` may also end at any time without a call: then the next
acquire gets it, and a renewal is refused. Once refused, a token never comes into force again.

The first token may be any integer. An acquire whose reply was lost has taken one unknown token: the state keeps its
lower bound and the tokens that refusals have ruled out.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.model import WHOLE, Model, ModelError, one_by_one
from linearizability.models.register import request
from linearizability.models.update_replies import refuse_unknown
from linearizability.values import as_integer, literal

KNOWN = ("acquire", "renew", "release")


class Lease(NamedTuple):
    """The state. All tokens so far are at most ``latest``, or one that nobody saw, which is at least ``latest``.

    ``in_force`` tells whether a token is in force, ``is_seen`` whether somebody saw the latest one. If not,
    ``excluded`` holds the tokens above ``latest`` that it cannot be.
    """

    latest: float = -math.inf
    in_force: bool = False
    is_seen: bool = True
    excluded: frozenset[int] = frozenset()

    def without(self, token: int) -> Lease:
        """The state once the unknown token is known not to be this one."""
        latest, excluded = self.latest, self.excluded | {token}
        while latest in excluded:
            latest += 1
        return self._replace(latest=latest, excluded=frozenset(other for other in excluded if other > latest))


class FencedLock(Model[Lease]):
    name = "fenced-lock"
    expires = False

    def init(self) -> Lease:
        return Lease()

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if type(as_integer(initial)) is not int:
            raise ModelError(f"a {self.name} cannot start with {literal(initial)}. Give the token that was in force")
        return [(("acquire", None), initial)]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_rewritten(op) for op in operations]}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        return one_by_one(self, operation)

    def step(self, state: Lease, input: Any, output: Any) -> Iterable[Lease]:
        f, token = input
        latest, in_force, is_seen, excluded = state
        if f == "acquire":
            is_free = self.expires or not in_force
            if output is UNKNOWN:
                return (*((state,) if in_force else ()), *((Lease(latest + 1, True, False),) if is_free else ()))
            if output is False:
                return (state,) if in_force else ()
            return (Lease(output, True),) if is_free and output > latest else ()
        may_be_it = in_force and (token == latest if is_seen else token >= latest and token not in excluded)
        done = (Lease(token, f == "renew"),) if may_be_it else ()
        # A refusal says that the token was not in force; that of a lease may have ended just before.
        others = (state,) if not may_be_it else () if is_seen else (state.without(token),)
        ended = (Lease(token, False),) if may_be_it and self.expires else ()
        if output is UNKNOWN:
            return (*done, *others, *ended)
        return done if output else (*others, *ended)

    def only_reads(self, input: Any, output: Any) -> bool:
        return input[0] == "acquire" and output is False

    def describe_operation(self, operation: Operation) -> str:
        f, token = operation.input
        asked = f if f == "acquire" else f"{f} {token}"
        perhaps = ", perhaps" if operation.outcome is not Outcome.OK else ""
        if operation.output is UNKNOWN:
            return f"{asked}, reply unknown{perhaps}"
        if operation.output is False:
            return f"{asked}, refused{perhaps}"
        return f"{asked}: token {operation.output}{perhaps}" if f == "acquire" else asked + perhaps

    def describe_state(self, state: Lease) -> str:
        bound = "" if state.latest == -math.inf else f" of at least {state.latest}"
        token = f"token {state.latest}" if state.is_seen else f"a token{bound} that nobody saw"
        if state.excluded:
            token += f", none of {sorted(state.excluded)}"
        if state.in_force:
            return f"held with {token}"
        return "free" if state == Lease() else f"free, after {token}"


class ExpiringLease(FencedLock):
    name = "lease"
    expires = True


def _rewritten(op: Operation) -> Operation:
    """The operation with a token or a truth value as its reply. Raises ``HistoryError``."""
    f, token = request(op.input, KNOWN, op.index)
    token, output = as_integer(token), as_integer(op.output)
    if f == "acquire":
        token = None
        if output is not UNKNOWN and output is not False and type(output) is not int:
            refuse_unknown(op, "the token, a whole number, and false, which says that another client has it")
            output = UNKNOWN
    elif type(token) is not int:
        raise HistoryError(
            f"operation {op.index}: {f} has the value {literal(token)}", advice="Give the token, a whole number"
        )
    elif output is not UNKNOWN and type(output) is not bool:
        if output is not None and output != token:
            refuse_unknown(op, "true, null and the token, which say that it was done, and false")
        output = True
    return Operation(op.index, op.process, op.call, op.ret, (f, token), output, op.outcome)
