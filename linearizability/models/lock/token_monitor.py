"""Monitors the tokens of a fenced lock or a lease.

A grant, and a renewal or release that succeeds, each *show* a token: it was the newest at that instant. So:

* No operation shows a token below one that was shown before its call, and no token is granted after it was shown.
* A token is granted once and released once. It is not shown again after its release, or after it was rejected.
* Unless tokens expire, a token is valid until its release is called, and no greater one is shown before that.

Calls with lost replies show nothing, so they cost no time.
"""

from collections import Counter
from collections.abc import Callable

from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation, by_call
from linearizability.values import name_operation


class TokenMonitor:
    """Monitors one lock. ``describe`` formats an operation."""

    def __init__(self, describe: Callable[[Operation], str], *, expires: bool) -> None:
        self._found: Contradiction | None = None
        self._describe = describe
        self._expires = expires
        self._newest: Operation | None = None  # the first that showed the greatest token
        self._end: Operation | None = None  # the release or rejection of that token
        self._at_call: dict[int, tuple[Operation | None, Operation | None]] = {}  # those two, for each open operation
        self._release_calls: Counter[int] = Counter()  # by token
        self._once: dict[tuple[str, int], Operation] = {}  # each token's grant and release

    def called(self, operation: Operation) -> None:
        self._at_call[operation.index] = self._newest, self._end
        f, token = operation.input
        if f == "release":
            self._release_calls[token] += 1

    def ended(self, operation: Operation) -> None:
        newest, end = self._at_call.pop(operation.index)
        if operation.outcome is not OK or operation.output is UNKNOWN or self._found is not None:
            return
        if operation.output is not False:
            self._check_order(operation, newest, end)
            self._check_once(operation)
            self._show(operation)
        elif newest is not None and operation.input[1] == _token(newest):
            self._check_rejection(operation, newest)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._found

    def _check_order(self, op: Operation, newest: Operation | None, end: Operation | None) -> None:
        """Compare the token of ``op`` with what was known at its call."""
        if newest is None:
            return
        token = _token(op)
        if op.input[0] == "acquire" and token <= _token(newest):
            self._report(f"the token {token} was granted after the token {_token(newest)}", newest, op)
        elif token < _token(newest):
            self._report(f"the token {token} was accepted after the token {_token(newest)} had replaced it", newest, op)
        elif token == _token(newest) and end is not None:
            ending = "rejected" if end.output is False else "released"
            self._report(f"the token {token} was accepted after it had been {ending}", end, op)

    def _check_once(self, op: Operation) -> None:
        f = op.input[0]
        if f != "renew" and (first := self._once.setdefault((f, _token(op)), op)) is not op:
            self._report(f"the token {_token(op)} was {'granted' if f == 'acquire' else 'released'} twice", first, op)

    def _show(self, op: Operation) -> None:
        newest = self._newest
        if newest is not None and _token(op) != _token(newest) and not self._expires:
            older, newer = sorted((newest, op), key=_token)
            if not self._release_calls[_token(older)]:
                words = (
                    f"the lock was held with the token {_token(newer)} before the token {_token(older)} was released"
                )
                self._report(words, older, newer)

        if newest is None or _token(op) > _token(newest):
            self._newest = newest = op
            self._end = None
        if op.input[0] == "release" and _token(op) == _token(newest):
            self._end = self._end or op

    def _check_rejection(self, op: Operation, shown: Operation) -> None:
        """Handle the rejection of a token that was the newest one shown at the call."""
        f, token = op.input
        other_releases = self._release_calls[token] - (f == "release")
        if not self._expires and not other_releases:
            self._report(f"the token {token} was rejected before it was released", shown, op)
        if shown is self._newest:
            self._end = self._end or op

    def _report(self, claim: str, *operations: Operation) -> None:
        ordered = tuple(sorted(operations, key=by_call))
        named = "; ".join(name_operation(op, self._describe) for op in ordered)
        self._found = self._found or Contradiction(ordered, f"{claim}: {named}", is_minimal=False)


def _token(op: Operation) -> int:
    token: int = op.output if op.input[0] == "acquire" else op.input[1]
    return token
