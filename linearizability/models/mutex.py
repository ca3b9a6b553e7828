"""A mutex: one client at a time holds it.

Theory of operation
-------------------
Inputs are ``("acquire", anything)`` and ``("release", anything)``. An acquire that was answered with ``REFUSED``
(false) found the mutex held; a reply that says "done" (``replies``) says that the client got it. A release is legal
only while the mutex is held. One that was answered with false changed nothing: the client did not hold the mutex,
whether or not another one did. The mutex starts free.

The model ignores which client holds the mutex: after a timeout a client continues under another process number, and its
releases could not be told from those of others. It still finds two clients that hold the mutex at once. If every
process releases only what it acquired, ``fast_paths.owned_mutex`` decides, and names the two.

Neither refusal changes anything, but the request alone does not show that. So ``partition`` rewrites the two to the
requests ``("refused", None)`` and ``("not released", None)``.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any

from linearizability.fast_check import FastResult
from linearizability.fast_paths import owned_mutex
from linearizability.history import UNKNOWN, Operation, Outcome
from linearizability.model import WHOLE, Model, ModelError, one_by_one
from linearizability.models.register import request
from linearizability.models.update_replies import DONE, is_done, refuse_unknown
from linearizability.values import literal

KNOWN = ("acquire", "release")

REFUSED = False
"""The output of an acquire that found the mutex held, and of a release by a client that did not hold it."""


class Mutex(Model[bool]):
    """The state tells whether the mutex is held."""

    name = "mutex"

    def init(self) -> bool:
        return False

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if type(initial) is not bool:
            raise ModelError(
                f"a mutex cannot start with {literal(initial)}. Give true if it was held, false if it was free"
            )
        return [(("acquire", None), UNKNOWN)] if initial else []

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_rewritten(op) for op in operations]}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        return one_by_one(self, operation)

    def step(self, state: bool, input: Any, output: Any) -> Iterable[bool]:
        f, _ = input
        if f == "not released":
            return (state,)
        if f == "refused":
            return (True,) if state else ()
        if f == "release":
            return (False,) if state else ()
        return (True,) if output is UNKNOWN or not state else ()

    def is_read_only(self, input: Any) -> bool:
        return input[0] in ("refused", "not released")

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return owned_mutex.check(operations, tick)

    def describe_operation(self, operation: Operation) -> str:
        f, _ = operation.input
        if f == "refused":
            return "acquire, refused"
        if f == "not released":
            return "release, refused"
        return str(f) + (", perhaps" if operation.outcome is not Outcome.OK or operation.output is UNKNOWN else "")

    def describe_state(self, state: bool) -> str:
        return "held" if state else "free"


def _rewritten(op: Operation) -> Operation:
    f, value = request(op.input, KNOWN, op.index)
    output = op.output
    if output is REFUSED:
        f, output = "refused" if f == "acquire" else "not released", None
    else:
        if not is_done(output, value):
            refuse_unknown(op, f"{DONE}, which all say that it was done, and false, which says that it was refused")
        if output is not UNKNOWN or f == "release":
            output = None
    return Operation(op.index, op.process, op.call, op.ret, (f, None), output, op.outcome)
