"""Texts that are put and appended to: what a read finds goes on from what was there before.

Theory of operation
-------------------
Take an operation that had ended when a read was called. Either only appends came between the two; then the reply begins
with the text that this operation put or found, or contains what it appended. Or a put came between them; then the reply
begins with the text of a put that may have taken effect after that operation was called. This is asked of the last put,
the last read and the last append. As long as nothing is appended, ``last_writes`` can tell more.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from linearizability.descriptions import named
from linearizability.fast_check import Contradiction
from linearizability.history import OK, UNKNOWN, Operation, Outcome
from linearizability.online.monitors.last_writes import Access, LastWrites

Parts: TypeAlias = Callable[[Operation], tuple[Hashable, "Access | str"]]
"""The key of an operation, and what it says of its text; of an append, what it appends."""

Last: TypeAlias = dict[str, tuple[Operation, str]]
"""Of each kind of operations that have ended, the one that was called last, and its text."""


@dataclass(slots=True)
class _Key:
    last: Last = field(default_factory=dict)
    open: Counter[str] = field(default_factory=Counter)  # the texts of puts under way
    until: dict[str, float] = field(default_factory=dict)  # the last instant at which a put of a text can take effect
    lengths: set[int] = field(default_factory=set)  # of the texts of both


class Texts:
    """All texts start empty. ``describe`` puts an operation into words."""

    def __init__(self, parts: Parts, describe: Callable[[Operation], str]) -> None:
        self._parts = parts
        self._describe = describe
        self._values = LastWrites(self._accesses, "", describe)
        self._keys: dict[Hashable, _Key] = {}
        self._open: dict[int, tuple[_Key, Any, Last]] = {}
        self._found: Contradiction | None = None

    def called(self, operation: Operation) -> None:
        self._values.called(operation)
        name, access = self._parts(operation)
        key = self._keys.get(name) or self._keys.setdefault(name, _Key())
        put: Any = UNKNOWN if isinstance(access, str) else access.wrote
        self._open[operation.index] = key, put, dict(key.last)
        if put is not UNKNOWN:
            key.open[put] += 1
            key.lengths.add(len(put))

    def ended(self, operation: Operation) -> None:
        self._values.ended(operation)
        key, announced, before = self._open.pop(operation.index)
        if announced is not UNKNOWN:
            key.open[announced] -= 1
        if operation.outcome is Outcome.FAIL:
            return
        _, access = self._parts(operation)
        if isinstance(access, str):
            self._note(key, "append", operation, access)
            return
        found, wrote, is_certain = access
        if isinstance(found, str) and operation.outcome is OK:
            self._judge(key, operation, found, before)
            self._note(key, "read", operation, found)
        if isinstance(wrote, str):
            key.until[wrote] = max(
                key.until.get(wrote, -math.inf), math.inf if operation.ret is None else operation.ret
            )
            if is_certain:
                self._note(key, "put", operation, wrote)

    def contradiction(self, tick: Callable[[], None]) -> Contradiction | None:
        return self._values.contradiction(tick) or self._found

    def _accesses(self, op: Operation) -> dict[Hashable, Access] | None:
        name, access = self._parts(op)
        return None if isinstance(access, str) else {name: access}

    def _note(self, key: _Key, kind: str, op: Operation, text: str) -> None:
        if op.outcome is OK and (kind not in key.last or key.last[kind][0].call <= op.call):
            key.last[kind] = op, text

    def _judge(self, key: _Key, read: Operation, reply: str, before: Last) -> None:
        for kind, (earlier, text) in before.items():
            if self._found is not None or (text in reply if kind == "append" else reply.startswith(text)):
                continue
            beginnings = (reply[:length] for length in key.lengths if length <= len(reply))
            if not any(key.open[put] or key.until.get(put, -math.inf) >= earlier.call for put in beginnings):
                first, second = named(earlier, self._describe), named(read, self._describe)
                words = f"{second} found nothing of {first}, which had ended before, and no put since can be the cause"
                self._found = Contradiction((earlier, read), words)
