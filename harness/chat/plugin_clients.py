"""Tests a user's own state machine (``--state-machine``) on real nodes, with a key-value workload.

The state machine must accept the commands ``{"put": key, "value": value}`` and ``{"compare": key, "with": old, "set":
new}``, which returns true or false, and the query ``{"get": key}``, which returns null for a missing key.

A run that kills nodes also kills the state machines' processes while their nodes keep running. The nodes are compared
every few seconds and at the end, which detects nondeterminism even if no client notices it.
"""

import os
import signal
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.nodes import ChatState, NodeClients, NodesUnderTest
from telegraft.harness.chat.params import PluginParams
from telegraft.harness.chat.workloads.client_calls import ATTEMPT_TIMEOUT_S, Service, failed
from telegraft.harness.checks.check import Check, Found
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.checks.run_view import RunView
from telegraft.harness.faults.family import Target
from telegraft.harness.randomness import substream
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.doubts import CheckIncomplete
from telegraft.harness.verdict.result_keys import ScenarioKeys, SystemKeys
from telegraft.harness.verdict.violations import ReplicasDiffer
from telegraft.harness.workloads.built_in_workloads import MIXES
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import PINNED_WRITERS, Completion
from telegraft.harness.workloads.recorder import Value
from telegraft.impl.cli.doctor.plugin_determinism import Comparison, ask, compare, difference
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import REQUEST_TIMEOUT_S, NodeApi, OperatorError
from telegraft.impl.http.limits import PAGE_MAX_ITEMS

MAX_DIGESTS = 16_384
"""Digests kept per node (a few megabytes): 20 s at 800 commands per second, while an outage lasts under 4 s."""


BETWEEN_KILLS_S = 3.0
"""Mean interval between state machine kills. A node exits if its state machine dies three times on one command."""

BETWEEN_COMPARISONS_S = 2.0
"""At 800 commands per second, less than half of a node's digest buffer is replaced in this interval."""

DIGESTS_TIMEOUT_S = 2.0
"""Timeout for fetching one node's new digests; a healthy node takes tens of milliseconds."""


class KeyValueCaller:
    """A ``Caller`` for the key-value operations of ``docs/examples/kv.py``."""

    def __init__(self, service: Service, lane: int) -> None:
        self._service = service
        self._lane = lane

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        """Run one operation. Ignores ``timeout_s``, which the clients already have."""
        client = self._service.client(self._lane) if node is None else self._service.through[node]
        try:
            reply = await _execute(client, f, request["key"], request.get("value"))
        except NotDone as error:
            return failed("fail", request, error.reason, error.detail, error.attempts, error.node)
        except OutcomeUnknown as error:
            return failed("info", request, "unknown", error.detail, error.attempts, error.node)
        except (RequestInvalid, RequestRejected) as error:
            return failed("fail", request, "refused", str(error), error.attempts, error.node)
        return Completion("ok", {"request": request, "reply": reply})


async def _execute(client: Client, f: str, key: str, value: Any) -> Any:
    if f == "get":
        found = await client.query({"get": key})
        return "" if found is None else found  # the model's value for a missing key
    if f == "put":
        return await client.command({"put": key, "value": value})
    old, new = value
    return await client.command({"compare": key, "with": old or None, "set": new})


class Digests:
    """Compares the digests of the commands that the nodes have applied.

    A node keeps only its last 4,096 digests, a few seconds' worth, so new ones are fetched repeatedly. The first log
    entry at which two nodes differ is the nondeterministic command; later ones may differ only because the state does.
    """

    def __init__(self, nodes: Iterable[int]) -> None:
        self.first = Comparison(0)
        """The first difference so far; its ``entry`` is 0 if there is none."""
        self._known: dict[int, dict[int, tuple[str, str]]] = {node: {} for node in nodes}

    async def read(self, node: int, api: NodeApi) -> None:
        """Fetch and compare a node's new digests. Raises ``OperatorError``."""
        is_last = False
        while not is_last:
            after = next(reversed(self._known[node]), 0)
            path = f"/v1/state-machine/digests?after={after}&limit={PAGE_MAX_ITEMS}"
            page = await api.request("GET", path, None)
            self.add(node, {one["index"]: (one["digest"], one["command"]) for one in page["items"]})
            is_last = page["next"] is None

    def add(self, node: int, digests: Mapping[int, tuple[str, str]]) -> None:
        """Compare a node's new digests with those of the other nodes. ``digests`` maps ascending log indices to
        ``(digest, command)``."""
        known = self._known.setdefault(node, {})
        for index in [index for index in digests if known.get(index, digests[index]) != digests[index]]:
            self.note(Comparison(1, index, known[index][1], ((node,),)))  # it applied the entry again after a restart
        known.update(digests)
        common = {other: {i: given[i] for i in digests if i in given} for other, given in self._known.items()}
        self.note(compare(common))
        while len(known) > MAX_DIGESTS:
            del known[next(iter(known))]

    def note(self, found: Comparison) -> None:
        """Record a difference between nodes, unless one at an earlier log entry is already known."""
        if found.entry and (not self.first.entry or found.entry <= self.first.entry):
            self.first = found


class Determinism(Check[PluginParams, Cluster]):
    """Compares the nodes' digests during the faults, and their states at the end."""

    def __init__(self, run: RunView[PluginParams, Cluster], programs_killed: Callable[[], int]) -> None:
        super().__init__(run)
        self.digests = Digests(self.cluster.node_ids)
        self._programs_killed = programs_killed
        self._comparing = trio.CancelScope()
        self._problem = ""

    async def during_workload(self) -> None:
        """Unresponsive nodes are skipped."""
        run = self.run
        with self._comparing:
            async with open_http(DIGESTS_TIMEOUT_S * run.time_scale) as http:
                while True:
                    await trio.sleep(BETWEEN_COMPARISONS_S * run.time_scale)
                    for node_id, node in self.cluster.nodes.items():
                        if node.state == "up":
                            with run.machine.move_on_after(DIGESTS_TIMEOUT_S), suppress(OperatorError):
                                await self.digests.read(node_id, NodeApi(self.cluster.direct_url(node_id), http))

    async def after_faults(self, target: Target) -> None:
        self._comparing.cancel()

    async def after_final_reads(self) -> None:
        self.run.progress.enter("comparing the nodes")
        url = self.cluster.client_urls()[min(self.cluster.serving)]
        async with open_http(REQUEST_TIMEOUT_S) as http:
            try:
                self.digests.note(await ask(NodeApi(url, http)))
            except OperatorError as error:
                self._problem = f"the nodes could not be compared: {error}"

    def judge(self, history: HistoryCheck) -> Found:
        if detail := difference(self.digests.first):
            yield ReplicasDiffer(detail=detail)
        if self._problem:
            yield CheckIncomplete(detail=self._problem)
        yield ScenarioKeys(programs_killed=self._programs_killed())
        yield SystemKeys(pinned_writers=PINNED_WRITERS)


class PluginUnderTest(NodesUnderTest[PluginParams]):
    @property
    def node_options(self) -> dict[str, Any]:
        return {**super().node_options, "state_machine": self.params.state_machine}

    def clients(self, run: ChatState[PluginParams], restarts: Restarts) -> PluginClients:
        return PluginClients(run)


class PluginClients(NodeClients[PluginParams]):
    workload: KeyedWorkload  # once they are connected

    def __init__(self, state: ChatState[PluginParams]) -> None:
        super().__init__(state, [Determinism(state, lambda: self._programs_killed)])
        self._programs_killed = 0
        self._killing = trio.CancelScope()

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        state = self.state
        params = state.params
        timeouts_s = (ATTEMPT_TIMEOUT_S * state.time_scale, params.operation_timeout_s * state.time_scale)
        async with self.serving_web_ui(), Service(state.cluster.client_urls(), params.clients, *timeouts_s) as service:
            self.workload = KeyedWorkload(
                params,
                state.recorder,
                partial(KeyValueCaller, service),
                MIXES["kv"],
                state.machine.move_on_after,
                PINNED_WRITERS,
                time_scale=state.time_scale,
            )
            yield

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.workload.run)
            if "kill" in self.state.params.faults:
                with self._killing:
                    await self._kill_state_machines()

    def stop(self) -> None:
        self._killing.cancel()
        self.workload.stop()

    async def _kill_state_machines(self) -> None:
        """Repeatedly kill the state machine processes of a random node."""
        cluster = self.state.cluster
        rng = substream(self.state.params.seed, "programs")
        while True:
            await trio.sleep(rng.uniform(0.5, 1.5) * BETWEEN_KILLS_S * self.state.time_scale)
            node_id = rng.choice(cluster.node_ids)
            for pid in cluster.nodes[node_id].killable_children():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                    self._programs_killed += 1
                    self.fault_feed.note_unscheduled(f"kill -9 of the state machine of node {node_id}")

    async def final_reads(self) -> bool:
        state = self.state
        self.workload.nodes = sorted(state.cluster.serving)
        state.progress.enter("healed; waiting for progress")
        state.course = replace(state.course, liveness=await self.workload.wait_for_progress())

        state.progress.enter("reading every key")
        if state.course.liveness:
            await self.workload.read_remaining_keys()
        else:
            state.course = replace(state.course, liveness=await self.workload.read_everything())
        return True
