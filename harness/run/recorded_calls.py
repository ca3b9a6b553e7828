"""Defines how workloads execute operations (``Caller``) and records each call in the history.

An operation is a name ``f`` and a request of plain values. It is called once, may retry internally, and ends as ok,
fail or info.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from harness.recorder import EndType, Recorder, Value

PAUSE_CAP = 4.0
"""The longest pause between two operations, in units of the mean: a client that rests for seconds sees nothing."""

RETRY_PAUSE_S = 0.1

PROGRESS_TIMEOUT_S = 15.0
"""After the last fault is healed: ten election timeouts, and time for a node to catch up."""

FINAL_READ_TIMEOUT_S = 60.0
"""For all final reads together: a thousand messages take well under a second on an idle cluster."""


class SetUpFailed(RuntimeError):
    """What a workload needs beforehand could not be made on the undisturbed cluster."""


@dataclass(frozen=True)
class Completion:
    """How an operation ended: ``value`` holds the request and the reply, or the request and the error."""

    outcome: EndType
    value: Value

    @property
    def reply(self) -> Value:
        """The reply of an ok completion; empty for others."""
        reply: Value = self.value.get("reply", {}) if self.outcome == "ok" else {}
        return reply

    @property
    def reply_type(self) -> str:
        return str(self.reply.get("type", ""))


class Caller(Protocol):
    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        """Carry out one operation, through ``node`` alone or through any that answers; never raises for outcomes."""
        ...


class RecordedCaller:
    """A client's lane in the history: records each call of a ``Caller`` before it goes out and after it ended."""

    def __init__(self, caller: Caller, recorder: Recorder, process: int) -> None:
        self._caller = caller
        self._recorder = recorder
        self._process = process

    async def call(self, f: str, request: Value, *, node: int | None = None, timeout_s: float) -> Completion:
        """Like ``Caller.call``, recorded. A cancelled call stays pending in the history, which means unknown."""
        self._recorder.invoke(self._process, f, request)
        try:
            completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
        except BaseException:
            self._process = self._recorder.abandon(self._process)
            raise
        self._process = self._recorder.complete(self._process, completion.outcome, completion.value)
        return completion
