"""Executes operations through an adapter, manages its connections, and maps its exceptions to outcomes.

A client has one connection at a time and tries the nodes in turn. A timeout before it connects means *not done*. After
an error or a timeout it closes the connection, whose late responses could be misattributed, and moves to another node.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from inspect import iscoroutinefunction
from typing import Any

import trio

from harness.recorder import EndType, Value
from harness.run.recorded_calls import Completion
from harness.systems.adapter_calls import CLOSE_TIMEOUT_S, call_adapter, describe_error
from harness.systems.system import NotDone, Site, System

READS = ("read", "get")

CONNECT_TIMEOUT_S = 1.0
"""Leaves time to try another node within the default operation timeout of 2.5 s."""

PAUSE_S = 0.1
"""Delay between connection attempts, since a node that is down refuses immediately."""

ERROR_CHARACTERS = 200


class SystemClient:
    """A client with one connection, which fails over among the given nodes."""

    def __init__(self, system: System, sites: Sequence[Site]) -> None:
        self._system = system
        self._sites = list(sites)
        self._connection: Any = None
        self.node = self._sites[0].node
        """The node that the last operation went to."""
        self.has_sent = False
        """Whether the last operation may have reached a node."""
        self.problem = ""
        """Why the last attempt to connect failed."""

    async def call(self, f: str, key: str, value: Any) -> Any:
        """Execute one operation. ``NotDone`` means that it had no effect; other errors may leave that unknown."""
        self.has_sent = False
        while self._connection is None:
            await self._connect()
        self.has_sent = True
        connection, ask = self._connection, self._system.ask
        try:
            try:
                return await call_adapter(
                    ask, connection, f, key, value, if_late=lambda result: self._system.close(connection)
                )
            finally:
                self.node = getattr(connection, "node", self.node)
        except BaseException as error:
            self._sites.append(self._sites.pop(0))
            if isinstance(error, trio.Cancelled) and not iscoroutinefunction(ask):
                self._connection = None  # a thread still uses it, and will close it
            else:
                await self.aclose()
            raise

    async def _connect(self) -> None:
        """Try to connect to the next node."""
        site = self._sites[0]
        self.node = site.node
        try:
            with trio.fail_after(CONNECT_TIMEOUT_S):
                self._connection = await call_adapter(self._system.connect, site, if_late=self._close_late)
        except Exception as error:
            self.problem = describe_error(error)
            self._sites.append(self._sites.pop(0))
            await trio.sleep(PAUSE_S)
        else:
            self.node = getattr(self._connection, "node", site.node)

    def _close_late(self, connection: Any) -> object:
        return None if connection is None else self._system.close(connection)

    async def aclose(self) -> None:
        """Close the connection, ignoring errors and timeouts."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        with trio.CancelScope(shield=True), trio.move_on_after(CLOSE_TIMEOUT_S):
            try:
                await call_adapter(self._system.close, connection)
            except Exception:
                return


class SystemCaller:
    """Implements ``harness.run.recorded_calls.Caller`` with one failover client and one pinned client per node. The
    initial node is chosen round-robin by ``lane``."""

    def __init__(self, system: System, sites: Mapping[int, Site], lane: int) -> None:
        ids = sorted(sites)
        first = lane % len(ids)
        self._client = SystemClient(system, [sites[node] for node in ids[first:] + ids[:first]])
        self._through = {node: SystemClient(system, [site]) for node, site in sites.items()}

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        client = self._client if node is None else self._through[node]
        value: dict[str, Any] = {"request": request}
        outcome: EndType = "ok"
        try:
            with trio.fail_after(timeout_s):
                value["reply"] = await client.call(f, request["key"], request.get("value"))
        except Exception as error:
            is_certain = isinstance(error, NotDone) or not client.has_sent
            outcome = "fail" if is_certain or f in READS else "info"  # a failed read has no effect either way
            value["error"] = "not done" if is_certain else "unknown"
            told = describe_error(error) if client.has_sent else f"no connection: {client.problem}"
            value["detail"] = told[:ERROR_CHARACTERS]
        return Completion(outcome, value | {"node": client.node})

    async def aclose(self) -> None:
        """Close all connections."""
        for client in (self._client, *self._through.values()):
            await client.aclose()
