"""Defines how workloads execute operations (``Caller``) and records each call in the history.

An operation is a name ``f`` and a request of plain values. It is called once, may retry internally, and ends as ok,
fail or info.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from harness.recorder import EndType, Recorder, Value

PAUSE_CAP = 4.0
"""Maximum pause between operations, as a multiple of the mean. An idle client observes nothing."""

RETRY_PAUSE_S = 0.1

PROGRESS_TIMEOUT_S = 15.0
"""Time allowed for recovery after the last fault: ten election timeouts, plus time to catch up."""

FINAL_READ_TIMEOUT_S = 60.0
"""Total for all final reads. A thousand messages take well under a second on an idle cluster."""


class SetUpFailed(RuntimeError):
    """The workload's setup failed, before any fault was injected."""


@dataclass(frozen=True)
class Completion:
    """The outcome of an operation. ``value`` holds the request and either the reply or the error."""

    outcome: EndType
    value: Value

    @property
    def reply(self) -> Value:
        """The service's reply if the outcome is ``ok``, and otherwise an empty dict."""
        reply: Value = self.value.get("reply", {}) if self.outcome == "ok" else {}
        return reply

    @property
    def reply_type(self) -> str:
        return str(self.reply.get("type", ""))


class Caller(Protocol):
    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        """Execute an operation through ``node``, or any node if None. Failures are returned, not raised."""
        ...


class RecordedCaller:
    """Wraps a ``Caller`` and records the invocation and the completion of each call."""

    def __init__(self, caller: Caller, recorder: Recorder, process: int) -> None:
        self._caller = caller
        self._recorder = recorder
        self._process = process

    async def call(self, f: str, request: Value, *, node: int | None = None, timeout_s: float) -> Completion:
        """Execute and record an operation. A canceled call stays pending, so its outcome is unknown."""
        self._recorder.invoke(self._process, f, request)
        try:
            completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
        except BaseException:
            self._process = self._recorder.abandon(self._process)
            raise
        self._process = self._recorder.complete(self._process, completion.outcome, completion.value)
        return completion
