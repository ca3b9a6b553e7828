"""Tests a user's own state machine (``--state-machine``) on real nodes, with a key-value workload.

The state machine must accept the commands ``{"put": key, "value": value}`` and ``{"compare": key, "with": old, "set":
new}``, which returns true or false, and the query ``{"get": key}``, which returns null for a missing key.

A run that kills nodes also kills the state machines' processes while their nodes keep running. The nodes are compared
every few seconds and at the end, which detects nondeterminism even if no client notices it.
"""

import os
import signal
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

import trio

from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.params import PluginParams
from telegraft.harness.chat.run import ChatRun
from telegraft.harness.chat.workloads.client_calls import ATTEMPT_TIMEOUT_S, Service, failed
from telegraft.harness.params.base import Params
from telegraft.harness.randomness import substream
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.run.phases import Clients
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.doubts import CheckIncomplete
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


class PluginRun(ChatRun):
    """A fault-injection run against a state machine plug-in."""

    params: PluginParams
    activity = "working"
    programs_killed = 0
    digests = Digests(())

    @property
    def node_options(self) -> dict[str, Any]:
        return {**super().node_options, "state_machine": self.params.state_machine}

    async def inject_faults(self, cluster: Cluster, observer: StatusObserver) -> None:
        self.digests = Digests(cluster.node_ids)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._compare_nodes, cluster)
            if "kill" in self.params.faults:
                nursery.start_soon(self._kill_state_machines, cluster)
            await super().inject_faults(cluster, observer)
            nursery.cancel_scope.cancel()

    async def _kill_state_machines(self, cluster: Cluster) -> None:
        """Background task: repeatedly kill the state machine processes of a random node."""
        rng = substream(self.params.seed, "programs")
        while True:
            await trio.sleep(rng.uniform(0.5, 1.5) * BETWEEN_KILLS_S * self.time_scale)
            node_id = rng.choice(cluster.node_ids)
            for pid in cluster.nodes[node_id].killable_children():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                    self.programs_killed += 1
                    self.fault_feed.note_unscheduled(f"kill -9 of the state machine of node {node_id}")

    async def _compare_nodes(self, cluster: Cluster) -> None:
        """Background task: periodically compare the nodes' digests, skipping unresponsive nodes."""
        async with open_http(DIGESTS_TIMEOUT_S * self.time_scale) as http:
            while True:
                await trio.sleep(BETWEEN_COMPARISONS_S * self.time_scale)
                for node_id, node in cluster.nodes.items():
                    if node.state == "up":
                        with self.machine.move_on_after(DIGESTS_TIMEOUT_S), suppress(OperatorError):
                            await self.digests.read(node_id, NodeApi(cluster.direct_url(node_id), http))

    def findings(self, history_check: HistoryCheck) -> Findings:
        found = super().findings(history_check)
        if detail := difference(self.digests.first):
            found.violations.append(ReplicasDiffer(detail=detail))
        found.scenario_keys.programs_killed = self.programs_killed
        found.system_keys.pinned_writers = PINNED_WRITERS
        return found

    @asynccontextmanager
    async def clients(self, cluster: Cluster, params: Params) -> AsyncIterator[Clients]:
        urls = cluster.client_urls()
        timeout_s = params.operation_timeout_s
        attempt_timeout_s = ATTEMPT_TIMEOUT_S * self.time_scale
        async with (
            self.serving_web_ui(cluster),
            Service(urls, params.clients, attempt_timeout_s, timeout_s) as service,
        ):
            caller_of = partial(KeyValueCaller, service)
            workload = KeyedWorkload(
                params, self.recorder, caller_of, MIXES["kv"], self.machine.move_on_after, PINNED_WRITERS
            )
            yield Clients(workload, partial(self._read_every_key, workload, cluster))

        self.enter("comparing the nodes")
        async with open_http(REQUEST_TIMEOUT_S) as http:
            try:
                self.digests.note(await ask(NodeApi(urls[min(cluster.serving)], http)))
            except OperatorError as error:
                self.add_doubt(CheckIncomplete(detail=f"the nodes could not be compared: {error}"))

    async def _read_every_key(self, workload: KeyedWorkload, cluster: Cluster) -> None:
        workload.nodes = sorted(cluster.serving)
        self.enter("healed; waiting for progress")
        self.liveness = await workload.wait_for_progress()

        self.enter("reading every key")
        if self.liveness:
            await workload.read_remaining_keys()
        else:
            self.liveness = await workload.read_everything()
