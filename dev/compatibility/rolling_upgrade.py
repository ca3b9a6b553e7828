"""Upgrades three nodes of an earlier release one at a time under load, and checks that nothing is lost.

    python -m telegraft.dev.compatibility.rolling_upgrade old/bin/telegraft

The cluster uses TLS. Before, during and after each restart, browsers with tokens send messages, replies, reactions and
read markers to all nodes and list their chats, and webhooks post alerts and retry them.

Each node is stopped while it leads, and each mix of releases serves the load with a new and with an old leader. Under
each leader, the nodes must report the versions that they are meant to run, and their states must be equal. Files,
notification levels, bots and join links are used under each leader too, as soon as all nodes have them. A leader of
each release also sends a snapshot to a follower of the other. In the end, every node must have each acknowledged write
exactly once.

Exit codes: 0 valid, 1 invalid, 2 usage, 3 unknown.
"""

import argparse
import sys
import threading
import traceback
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import CancelledError, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from random import Random

import trio
from prometheus_client.parser import text_string_to_metric_families

from linearizability.verdict import EXIT_CODES, Verdict
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load.accounts import CALL_TIMEOUT_S, CONCURRENCY, Sessions, Setup
from telegraft.harness.bench.load.audited_writes import BOT, STEPS, AuditedWrites, Writer
from telegraft.harness.bench.load.cluster import (
    THIS_RELEASE,
    Deployment,
    Endpoints,
    deployed,
    discover,
    set_program,
    temporary_authority,
    version_of,
    wait_for_nodes,
)
from telegraft.harness.bench.load.generator import Exchange, Generator, Stats
from telegraft.harness.bench.load.workloads import new_run_id
from telegraft.harness.chat.cluster import Cluster, Node
from telegraft.harness.chat.workloads.client_calls import PASSWORD, ServiceCaller
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import RequestRejected
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import NodeApi, OperatorError
from telegraft.impl.node.service import NodeStatus
from telegraft.impl.runtime.version import version

NODES = 3
CLIENTS = 48

PHASE_SUCCESSES = 30
"""How often each kind of request must succeed at each node under one leader."""

PHASE_TIMEOUT_S = 120.0
MAX_LOAD_S = 3600.0
POLL_S = 0.2
SHOWN_VIOLATIONS = 10

DIFFERENCES = frozenset({"diverged", "disputed"})
FILE_CONTENT = Random(0).randbytes(600_000)
"""Enough for requests of several chunks, and for snapshots of several chunks."""

OPTIONS = {"keep_entries": 0}
"""A node that has missed a snapshot then needs it."""

SNAPSHOT_RECEIVERS = {1: 3, 2: 1}
"""By leader, while only node 1 is upgraded."""


class RotatingWrites(AuditedWrites):
    """Begins each round of a client's steps one node later.

    A round has a multiple of three steps, so a client would otherwise send each kind of request to one node only. After
    their retries, all clients could then leave out the same node.
    """

    def record(self, exchange: Exchange) -> None:
        writer = self.writers[exchange.client]
        rounds = writer.done // len(STEPS)
        super().record(exchange)
        if writer.done // len(STEPS) > rounds:
            writer.attempts = exchange.client + rounds + 1


async def upgrade(cluster: Cluster, endpoints: Endpoints, violations: list[str], old_version: str = "") -> None:
    """Upgrade a running cluster under load, and add what goes wrong to ``violations``.

    The nodes must begin with ``old_version``, by default that of the first one.
    """
    workload = RotatingWrites(endpoints, new_run_id())
    sessions = Sessions()
    async with Client(endpoints.urls, timeout_s=CALL_TIMEOUT_S, attempt_timeout_s=CALL_TIMEOUT_S) as client:
        setup = Setup([ServiceCaller(client, {})] * CONCURRENCY, new_run_id(), client, sessions)
        await workload.prepare(setup, CLIENTS)
    workload.violations = violations

    writer = workload.writers[0]
    token = sessions.tokens[writer.user]
    async with Client(endpoints.urls, timeout_s=CALL_TIMEOUT_S) as client:
        await client.in_session(token, writer.user).set_administrator(writer.user)

    async with open_http(CALL_TIMEOUT_S, token=token) as http:
        apis = {node_id: NodeApi(url, http) for node_id, url in endpoints.urls.items()}
        versions = dict.fromkeys(apis, old_version or (await apis[endpoints.ids[0]].status()).version)

        for node_id, node in cluster.nodes.items():
            await _make_leader(apis[node_id], violations)
            violations += await _inspect(apis, versions, node_id, writer, token)
            if violations:
                return

            with _background_load(endpoints, workload):
                await _lead(apis[node_id], workload, f"node {node_id} leads with the old release")
                await node.stop()
                set_program(node, THIS_RELEASE)
                versions[node_id] = version()
                await node.start()
                await _lead(apis[node_id], workload, f"node {node_id} leads with this release")
            if violations:
                return

            violations += await _inspect(apis, versions, node_id, writer, token)
            if violations:
                return

            if node_id == 1:
                for leader_id, receiver_id in SNAPSHOT_RECEIVERS.items():
                    await _transfer_snapshot(apis[leader_id], apis[receiver_id], cluster.nodes[receiver_id], violations)

    for url in endpoints.urls.values():
        violations += await _audit(url, workload, sessions)
    entries = sum(map(len, workload.acknowledged.values()))
    alerts = sum(map(len, workload.alerts.values()))
    print(f"{entries:,} acknowledged entries and {alerts:,} alerts were checked at each node")


@contextmanager
def _background_load(endpoints: Endpoints, workload: AuditedWrites) -> Iterator[None]:
    is_over = threading.Event()

    def stop_if_over(stats: Stats) -> None:
        if is_over.is_set():
            raise CancelledError

    generator = Generator(endpoints.addresses, workload, CLIENTS, on_exchange=workload.record, tls=endpoints.tls)
    with ThreadPoolExecutor(1) as pool:
        load = pool.submit(generator.run, MAX_LOAD_S, on_tick=stop_if_over)
        try:
            yield
        finally:
            is_over.set()
            with suppress(CancelledError):
                load.result()
    print(f"attempts that were repeated: {dict(generator.stats.errors)}")


async def _lead(api: NodeApi, workload: AuditedWrites, phase: str) -> None:
    """Make a node the leader, and wait until all nodes have served the load in one of its terms."""
    with trio.move_on_after(PHASE_TIMEOUT_S):
        while not workload.violations:
            first = await _make_leader(api, workload.violations)
            before = workload.successes.copy()
            fewest = 0
            while fewest < PHASE_SUCCESSES and not workload.violations:
                await trio.sleep(POLL_S)
                await _status(api, workload.violations)
                fewest = min(workload.successes[key] - count for key, count in before.items())
            last = await api.status()
            if last.term == first.term:
                requests = workload.successes.total() - before.total()
                print(f"{phase}: {requests:,} requests, {last.commit_index - first.commit_index:,} log entries")
                return
    raise BenchmarkError(f"the load was not served while {phase}")


async def _make_leader(api: NodeApi, violations: list[str]) -> NodeStatus:
    """Return a node's status once it leads, or once there is a violation."""
    with trio.move_on_after(PHASE_TIMEOUT_S):
        while True:
            status = await _status(api, violations)
            if violations or status.leader_id == status.node_id:
                return status
            with suppress(OperatorError):  # there is no leader, or the node is still catching up
                await api.post("/v1/cluster/transfer", {"target": status.node_id})
            await trio.sleep(POLL_S)
    raise BenchmarkError(f"the load was not served: {api.url} did not become the leader")


async def _status(api: NodeApi, violations: list[str]) -> NodeStatus:
    """Return a node's status. A diverged node stops serving, which is a violation rather than a timeout."""
    status = await api.status()
    if status.comparison is not None and status.comparison.result in DIFFERENCES:
        violations.append(f"the state of node {status.node_id} is {status.comparison.result}")
    return status


async def _inspect(
    apis: Mapping[int, NodeApi], versions: Mapping[int, str], leader_id: int, writer: Writer, token: str
) -> list[str]:
    """Check the nodes' versions, the features that the load omits, and the states. Describe what goes wrong."""
    reported = {node_id: (await api.status()).version for node_id, api in apis.items()}
    if reported != versions:
        raise BenchmarkError(f"the nodes run {reported} instead of {versions}")

    follower = apis[leader_id % len(apis) + 1]  # over the upgrade, each release follows each release
    violations = await _use_features(follower.url, writer, token, f"newcomer-{new_run_id()}")

    violations += await _compare_states(apis[leader_id])
    for node_id, api in apis.items():
        if await _counter(api, "telegraft_server_state_rebuilds"):  # a repair makes the states equal again
            violations.append(f"node {node_id} has diverged, and has rebuilt its state")
    return violations


async def _transfer_snapshot(leader: NodeApi, receiver: NodeApi, node: Node, violations: list[str]) -> None:
    """Compact a leader's log while ``node`` is stopped, and wait until that node has installed the snapshot."""
    with trio.move_on_after(PHASE_TIMEOUT_S):
        while not violations:
            await _make_leader(leader, violations)
            await node.stop()
            await leader.http.put(f"{leader.url}/v1/users/me/profile", json={"about": new_run_id()})
            await leader.http.get(f"{leader.url}/v1/cluster/snapshot?fresh=true")
            before = await leader.status()

            await node.start()
            while (await receiver.status()).applied_index < before.commit_index:  # noqa: ASYNC110
                await trio.sleep(POLL_S)
            violations += await _compare_states(leader)

            # After an election, or while the leader kept its log, the node may have caught up in another way.
            has_led = before.role == "leader" and (await leader.status()).term == before.term
            if has_led and await _counter(receiver, "telegraft_server_snapshots_restored"):
                print(f"version {before.version} has sent a snapshot to version {(await receiver.status()).version}")
                return
        return
    raise BenchmarkError(f"{leader.url} did not transfer a snapshot to {receiver.url}")


async def _compare_states(api: NodeApi) -> list[str]:
    """Have the nodes compare their states, and describe a difference."""
    states = {}
    with trio.move_on_after(PHASE_TIMEOUT_S):
        while True:  # a node that is catching up may miss a round
            response = await api.http.post(f"{api.url}/v1/cluster/comparisons")
            if response.status_code != HTTPStatus.SERVICE_UNAVAILABLE:
                states = response.raise_for_status().json()["members"]
            if DIFFERENCES & set(states.values()):
                return [f"the nodes' states differ: {states}"]
            if set(states.values()) == {"confirmed"}:
                return []
            await trio.sleep(POLL_S)
    raise BenchmarkError(f"not all states were compared: {states}")


async def _counter(api: NodeApi, name: str) -> float:
    """Return a counter of a node's metrics, which begins at 0 when the node starts."""
    response = await api.http.get(f"{api.url}/metrics")
    families = {family.name: family for family in text_string_to_metric_families(response.raise_for_status().text)}
    return families[name].samples[0].value


async def _audit(url: str, workload: AuditedWrites, sessions: Sessions) -> list[str]:
    """Read all chats from one node, and describe how they differ from what was acknowledged."""
    violations = []
    async with Client([url], timeout_s=CALL_TIMEOUT_S, follow_leader=False) as client:
        member = client.in_session(sessions.tokens[workload.writers[0].user])
        for chat in workload.acknowledged:
            messages = [message async for message in member.iter_messages(chat)]
            violations += [f"{url}: {violation}" for violation in workload.audit(chat, messages)]
    return violations


async def _use_features(url: str, writer: Writer, token: str, username: str) -> list[str]:
    """Let a person join by a link, and be sent a file and a webhook's alert. Describe what goes wrong."""
    async with Client([url], timeout_s=CALL_TIMEOUT_S, follow_leader=False) as client:
        creator = client.in_session(token, writer.user)
        try:
            await creator.set_registration(False)
            link = await creator.create_join_link([writer.chat])
            await client.register(username, PASSWORD, join_link=link.url)
            newcomer = await client.log_in(username, PASSWORD)
            for member in (creator, newcomer):
                await member.set_notifications(writer.chat, "all")
            sent = await creator.send(writer.chat, files=[(username, FILE_CONTENT)])
            alert = await client.in_session(writer.webhook, writer.user).send(writer.chat, "addressed to nobody")
        except RequestRejected as error:
            return [f"{url}: a valid request was rejected: {error}"]

        violations = []
        for member in (creator, newcomer):
            newest = (await member.chat(writer.chat)).last_notification
            if newest is None or newest.seq < alert.seq:
                violations.append(f"{url}: an alert does not notify user {member.user_id} at the level all")
        page = await newcomer.read(writer.chat, after=alert.seq - 1)
        if page.items[0].bot != BOT:
            violations.append(f"{url}: an alert lacks the label of its bot")

        page = await newcomer.read(writer.chat, after=sent.seq - 1, limit=1)
        chunks = [chunk for file in page.items[0].files async for chunk in newcomer.download(writer.chat, file)]
        if b"".join(chunks) != FILE_CONTENT:
            violations.append(f"{url}: a file differs from what was sent")
        return violations


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m telegraft.dev.compatibility.rolling_upgrade", description="Test an upgrade."
    )
    parser.add_argument("program", type=Path, help="the `telegraft` command of an earlier release")
    program = parser.parse_args(arguments).program
    try:
        old_version = version_of(program)
    except BenchmarkError as error:
        parser.error(str(error))
    print(f"upgrading from version {old_version}")
    old_release = ["env", "-u", "PYTHONPATH", str(program.absolute())]  # it may lead to this release's code

    violations: list[str] = []
    verdict = Verdict.VALID
    try:
        with (
            temporary_authority(NODES) as authority,
            deployed(Deployment(NODES, None, old_release, authority, OPTIONS)) as cluster,
        ):
            try:
                urls = list(cluster.client_urls().values())
                endpoints = wait_for_nodes(list(cluster.nodes.values()), lambda: trio.run(discover, urls))
                trio.run(upgrade, cluster, endpoints, violations, old_version)
            finally:
                trio.run(cluster.stop)
                violations += [failure.message.text for failure in cluster.take_failures()]
    except Exception:  # a crash of the test is no verdict on the upgrade
        traceback.print_exc()
        verdict = Verdict.UNKNOWN

    if violations:
        verdict = Verdict.INVALID
    print(*violations[:SHOWN_VIOLATIONS], verdict, sep="\n")
    return EXIT_CODES[verdict]


if __name__ == "__main__":
    sys.exit(main())
