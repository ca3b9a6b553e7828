"""Runs the chat workload against Telegraft: clients send, read, subscribe and move read markers, optionally in
sessions.

The oracle checks the history, ``telegraft.harness.chat.replay`` every request, and
``telegraft.harness.chat.checks`` the rest. A *secured* run uses TLS everywhere, and its cluster requires a
token for every request from its start.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import trio

from telegraft.harness.chat.checks import Replicas, RequestLog, SideChecks
from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.demo.guest_chat import open_chat
from telegraft.harness.chat.nodes import ChatState, NodeClients, NodesUnderTest
from telegraft.harness.chat.params import ChatParams, NodeParams
from telegraft.harness.chat.registration import claim_secret
from telegraft.harness.chat.replay.recording import Recording
from telegraft.harness.chat.replicas import wait_until_equal
from telegraft.harness.chat.workloads.api_calls import CALLS, UNRECORDABLE
from telegraft.harness.chat.workloads.client_calls import ATTEMPT_TIMEOUT_S, Service
from telegraft.harness.chat.workloads.scenarios import ADMIN
from telegraft.harness.chat.workloads.users import ChatUsers
from telegraft.harness.checks.check import Check
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.faults.ledger import Effect
from telegraft.harness.message import Text, suffixed
from telegraft.harness.saved_runs.run_folder import RunFolder
from telegraft.harness.workloads.recorded_calls import PINNED_WRITERS
from telegraft.harness.workloads.subscriber_behavior import Behavior
from telegraft.impl.chat.secrets import CLAIM_REQUEST_FILE
from telegraft.impl.cli.connection_hints import connection_instructions
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown
from telegraft.impl.client.http.connections import Transport

SLOW_ROUND_TRIP_S = 0.1
"""The setup and the final checks make one request after another. Each multiple of this in the round trip between the
nodes adds their time limits once more."""

INVITE_S = 5.0
"""Timeout for creating the guest chat on a healthy cluster."""

SUBSCRIBERS = (
    Behavior(0),
    Behavior(1, uses_library=True),
    Behavior(2, stall_s=0.2, presence=True),
    Behavior(0, start="earlier", one_chat=True, token=True),
)
"""Few, because each costs as much CPU as several plain clients."""

VISITS_PER_S = 2.0
"""The rate of visitors in a run with sessions. It is low, because logins are rate limited."""

CLOSED_ACCOUNTS = 3
"""Accounts closed at the end of a run: enough to pause different followers."""

GUESTS_SUSPECTED = " (a guest may have changed the run's users, chats or nodes)"


def chat_effects(f: str, request: Any, reply: Any) -> list[Effect]:
    """Return what an accepted operation did to the messages of its chat."""
    if f == "send":
        return [("add", request.get("chat"))]
    return [("read", request.get("chat"))] if f == "read" else []


def setup_file(folder: RunFolder) -> Path:
    """Return the file that exists until the users are set up; see ``Node.prepare_for_replay``."""
    return folder.path / "nodes" / "setting-up"


def prepare_for_replay(cluster: Cluster, params: NodeParams, folder: RunFolder) -> Cluster:
    """Set up the nodes for ``telegraft.harness.chat.replay``, and return the cluster."""
    setup_file(folder).touch()
    for node in cluster.nodes.values():
        node.prepare_for_replay(setup_file(folder), has_real_passwords=params.is_demo)
    return cluster


class ChatUnderTest(NodesUnderTest[ChatParams]):
    async def prepare(self, instruments: dict[str, Any], resources: ExitStack) -> Cluster:
        return prepare_for_replay(await super().prepare(instruments, resources), self.params, self.folder)

    def clients(self, run: ChatState[ChatParams], restarts: Restarts) -> ChatClients[ChatParams]:
        return ChatClients(run)


class ChatClients[P: ChatParams](NodeClients[P]):
    activity = "chatting"

    def __init__(self, state: ChatState[P], more_checks: Sequence[Check[Any, Cluster]] = ()) -> None:
        self.users = ChatUsers(state.params, state.recorder, self._time_limit, state.progress.enter, state.time_scale)
        self.requests = RequestLog(state, state.recorder)
        side_checks = SideChecks(state, self.users, self.requests)
        super().__init__(state, [side_checks, Replicas(state, self.users), *more_checks, self.requests])
        state.recorder.effects_of = chat_effects

    def _time_limit(self, seconds: float) -> AbstractContextManager[trio.CancelScope]:
        if distance := self.state.params.distance:
            seconds *= 1 + distance.round_trip_s / SLOW_ROUND_TRIP_S
        return self.state.machine.move_on_after(seconds)

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        recording = self.requests.begin()
        async with self._recorded_service(recording) as service:
            await self._set_up(service)
            async with self.serving_web_ui(recording.note_guest_connection) as url, trio.open_nursery() as nursery:
                if url and self.state.params.is_demo and not self.state.params.bug:
                    await self._invite_guests(url, recording)
                self.users.subscribe(nursery, SUBSCRIBERS)
                yield
            if self.state.params.sessions:
                await self._close_accounts()

    def _recorded_service(self, recording: Recording) -> Service:
        cluster = self.state.cluster
        urls = cluster.client_urls()

        def new_client(*arguments: Any, **options: Any) -> Client:
            options["transport"] = recording.recorded(Transport(cluster.tls), urls)  # each has connections of its own
            return Client(*arguments, **options)

        return Service(
            urls,
            self.state.params.clients,
            ATTEMPT_TIMEOUT_S * self.state.time_scale,
            tls=cluster.tls,
            credentials=self.users.credentials,
            new_client=new_client,
            transports=[recording.recorded(Transport(cluster.tls), urls)],
        )

    async def _set_up(self, service: Service) -> None:
        params = self.state.params
        cluster = self.state.cluster
        users = self.users
        data_dirs = [node.data_dir for node in cluster.nodes.values()]
        await users.set_up(service, await claim_secret(data_dirs) if params.secured else "")

        data_dir = cluster.nodes[min(cluster.serving)].data_dir
        if params.secured:  # as ``telegraft auth new-claim`` does
            (data_dir / CLAIM_REQUEST_FILE).touch()
        await users.add_scenarios()
        if params.secured:
            await users.claim_again(await claim_secret([data_dir]))
        setup_file(self.state.folder).unlink()

        users.workload.pinned_writers = PINNED_WRITERS if params.faults else 0
        if params.sessions:
            await users.add_visitors({name: 1 for name in CALLS if name not in UNRECORDABLE}, VISITS_PER_S)

    async def _invite_guests(self, url: str, recording: Recording) -> None:
        """Create the guest chat and display how to join it. The run continues if that fails."""
        state = self.state
        with state.machine.move_on_after(INVITE_S), suppress(NotDone, OutcomeUnknown):
            urls = state.cluster.client_urls()
            chat_id = await open_chat(list(urls.values()), recording.recorded(Transport(), urls))
            instructions = connection_instructions(f"{url}/#{chat_id}")
            state.progress.view.invitation = f"You can join the chat during the run. {instructions}"

    async def run(self) -> None:
        await self.users.run()

    def stop(self) -> None:
        self.users.stop()

    async def final_reads(self) -> bool:
        state = self.state
        unequal = await self._compare_after_damage()
        serving = sorted(state.cluster.serving)
        self.users.workload.nodes = serving
        stall: Text = await self.users.check_recovery(serving, self.requests.has_guests) or unequal
        if stall and self.requests.has_guests():
            stall = suffixed(stall, GUESTS_SUSPECTED)
        state.course = replace(state.course, liveness=stall)
        return True

    async def _compare_after_damage(self) -> str:
        """If a fault has changed a node's files, wait until the replicas are equal. Return why they are not, or ""."""
        state = self.state
        if not any(node.may_exit for node in state.cluster.nodes.values()):
            return ""
        state.progress.enter("comparing the replicas")
        assert self.users.scenarios is not None
        token = self.users.scenarios.cast[ADMIN].token
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return await wait_until_equal(state.cluster, headers, state.machine.move_on_after)

    async def _close_accounts(self) -> None:
        nodes = self.state.cluster.nodes
        views = self.state.observer.views
        serving = self.users.workload.nodes  # those of the final reads
        followers = [nodes[node_id] for node_id in serving if views[node_id].role == "follower"]
        has_spare = len(serving) - 1 > len(nodes) // 2  # a majority remains during a pause
        await self.users.close_accounts(CLOSED_ACCOUNTS, followers if has_spare else [])
