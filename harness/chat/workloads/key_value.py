"""The clients of a user's own replicated key-value store.

The store needs the interface of ``docs/examples/kv.py``: the commands ``{"put": key, "value": value}`` and
``{"compare": key, "with": old, "set": new}``, answered true or false, and the query ``{"get": key}``, answered null for
a key that it does not have. The history is one of the model ``kv``.
"""

from __future__ import annotations

from typing import Any

import trio

from harness.chat.workloads.client_calls import Service, failed
from harness.recorder import Recorder, Value
from harness.run.keyed_workload import MIXES, KeyedWorkload
from harness.run.params import RunParams
from harness.run.recorded_calls import Completion
from impl.client.client import Client
from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from impl.runtime.supervisor import TimeLimit


class KeyValueCaller:
    """The calls of one client, as ``harness.run.recorded_calls.Caller``."""

    def __init__(self, client: Client, through: dict[int, Client]) -> None:
        self._client = client
        self._through = through

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        """``timeout_s`` is not used here: the clients were made with it."""
        client = self._client if node is None else self._through[node]
        try:
            reply = await _ask(client, f, request["key"], request.get("value"))
        except NotDone as error:
            return failed("fail", request, error.reason, error.detail, error.attempts, error.node)
        except OutcomeUnknown as error:
            return failed("info", request, "unknown", error.detail, error.attempts, error.node)
        except (RequestInvalid, RequestRejected) as error:
            return failed("fail", request, "refused", str(error), error.attempts, error.node)
        return Completion("ok", {"request": request, "reply": reply})


async def _ask(client: Client, f: str, key: str, value: Any) -> Any:
    if f == "get":
        found = await client.query({"get": key})
        return "" if found is None else found  # as the model has it
    if f == "put":
        return await client.command({"put": key, "value": value})
    old, new = value
    return await client.command({"compare": key, "with": old or None, "set": new})


class KeyValueWorkload(KeyedWorkload):
    """One run's clients."""

    def __init__(
        self,
        params: RunParams,
        recorder: Recorder,
        service: Service,
        move_on_after: TimeLimit = trio.move_on_after,
    ) -> None:
        def caller_of(lane: int) -> KeyValueCaller:
            return KeyValueCaller(service.client(lane), service.through)

        super().__init__(params, recorder, caller_of, MIXES["kv"], move_on_after)
