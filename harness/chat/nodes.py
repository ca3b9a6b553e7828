"""What all runs on Telegraft's own nodes have in common, whether those replicate the chat or a plug-in."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from typing import Any

import trio

from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.demo.web_access import FaultFeed, RedirectServer
from telegraft.harness.chat.observer import Observer
from telegraft.harness.chat.params import NodeParams
from telegraft.harness.chat.system import prepare
from telegraft.harness.chat.workloads.files import SMALL_QUOTA
from telegraft.harness.checks.check import Check
from telegraft.harness.checks.run_view import RunView
from telegraft.harness.faults.family import FaultPlan
from telegraft.harness.run.state import RunState
from telegraft.harness.run.system_under_test import Clients, SystemUnderTest
from telegraft.harness.verdict.checker_process import HistoryCheck, check_in_subprocess
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.cli.connection_hints import cluster_view_instructions
from telegraft.impl.runtime.config import NodeConfig

TICK_MS: int = NodeConfig.model_fields["tick_ms"].default

BEHIND_PROXY = {"proxies": ["127.0.3.1"], "trust_user_header": False}
"""The options of nodes that require logins from the start. No client has this address."""


type ChatState[P: NodeParams = NodeParams] = RunState[P, Cluster]


def check_deadline_s(run: RunView) -> float:
    """The replay of the requests takes longer for a longer run, and on a busy machine."""
    return max(run.params.check_deadline_s, run.course.duration_s) * run.time_scale


class NodesUnderTest[P: NodeParams](SystemUnderTest[P, Cluster]):
    @property
    def node_options(self) -> dict[str, Any]:
        """The config keys shared by all nodes."""
        options: dict[str, Any] = {"tick_ms": round(TICK_MS * self.time_scale)}
        if self.params.secured:
            options |= BEHIND_PROXY
        if not self.params.is_demo:  # whose guests need space
            options |= SMALL_QUOTA
        return options

    async def prepare(self, instruments: dict[str, Any], resources: ExitStack) -> Cluster:
        params = self.params
        # The last node runs its state machine in a child process that the run can kill. An injected bug would patch
        # only the node's own process, and disk-full faults do not reach the child's database.
        has_child = not params.bug and params.model_name == "chat" and "kill" in params.faults
        cluster = await prepare(
            self.folder.path,
            nodes=params.nodes,
            name=params.name,
            bug=params.bug,
            options=self.node_options,
            secured=params.secured,
            out_of_process_node=params.nodes if has_child else 0,
            has_guests=True,
            **instruments,
        )
        if distance := params.distance:  # not scaled like the ticks, because the side checks have fixed timeouts
            cluster.links.set_distance(distance)
        return cluster

    def without_nodes(self) -> Cluster:
        return Cluster({})

    def observer(self, cluster: Cluster, recorder: Recorder) -> Observer:
        return Observer(cluster, recorder, self.time_scale)


class NodeClients[P: NodeParams](Clients[P, Cluster]):
    """While they work, guests can open the web UI, which lists the faults."""

    def __init__(self, state: ChatState[P], checks: Sequence[Check[Any, Cluster]]) -> None:
        super().__init__(state, checks)
        self.fault_feed = FaultFeed()

    def fault_changed(self, plan: FaultPlan, description: str, *, has_started: bool) -> None:
        self.fault_feed.note(plan.index, description, started=has_started)

    @asynccontextmanager
    async def serving_web_ui(self, on_guest: Callable[[], None] = lambda: None) -> AsyncIterator[str]:
        """Yield the URL of the web UI, or "" with TLS or without proxies."""
        state = self.state
        if state.params.secured or not state.cluster.guest_links:
            yield ""
            return
        redirect = RedirectServer(state.cluster, state.observer)
        redirect.on_connection = on_guest
        for link in (redirect, *state.cluster.guest_links.values()):
            link.interceptor = self.fault_feed.answer_to
        host, port = await redirect.open()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(redirect.serve)
            url = f"http://{host}:{port}"
            state.progress.view.status_page = cluster_view_instructions(url)
            yield url
            self.fault_feed.note_unscheduled("all nodes are stopped, because the run is over", lasts=True)
            nursery.cancel_scope.cancel()

    async def check_history(self) -> HistoryCheck:
        state = self.state
        deadline_s = check_deadline_s(state)
        model = state.params.model_name
        return await check_in_subprocess(state.folder.history, deadline_s, model, "", state.machine.move_on_after)
