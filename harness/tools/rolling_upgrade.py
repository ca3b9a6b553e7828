"""Upgrades three nodes of an earlier release one at a time under load, and checks that nothing is lost.

    python -m harness.tools.rolling_upgrade old/bin/telegraft

The cluster uses TLS. Throughout, browsers with tokens send messages, replies, reactions and read markers to all nodes
and list their chats, and webhooks post alerts and retry them.

Each node is stopped while it leads, and each mix of releases serves the load with a new and with an old leader. In the
end, every node must have each acknowledged write exactly once and serve notification levels, bots and join links, and
the nodes' states must be equal.

Exit codes: 0 valid, 1 invalid, 2 usage, 3 unknown.
"""

from __future__ import annotations

import argparse
import sys
import threading
import traceback
from collections.abc import Iterator, Sequence
from concurrent.futures import CancelledError, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import trio

from harness.bench.framework import BenchmarkError
from harness.bench.load.accounts import CALL_TIMEOUT_S, CONCURRENCY, Sessions, Setup
from harness.bench.load.audited_writes import BOT, AuditedWrites, Writer
from harness.bench.load.cluster import (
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
from harness.bench.load.generator import Generator, Stats
from harness.bench.load.workloads import new_run_id
from harness.chat.cluster import Cluster
from harness.chat.workloads.client_calls import PASSWORD, ServiceCaller
from impl.client.client import Client
from impl.client.connections import open_http
from impl.client.errors import RequestRejected
from impl.client.operator import NodeApi, OperatorError
from impl.runtime.extras import missing_for_certificates
from linearizability.verdict import EXIT_CODES, Verdict

NODES = 3
CLIENTS = 48

PHASE_SUCCESSES = 30
"""How often each kind of request must succeed at each node under one leader."""

PHASE_TIMEOUT_S = 120.0
MAX_LOAD_S = 3600.0
POLL_S = 0.2
SHOWN_VIOLATIONS = 10


async def upgrade(cluster: Cluster, endpoints: Endpoints, violations: list[str]) -> None:
    """Upgrade a running cluster under load, and add what goes wrong to ``violations``."""
    workload = AuditedWrites(endpoints, new_run_id())
    sessions = Sessions()
    async with Client(endpoints.urls, timeout_s=CALL_TIMEOUT_S, attempt_timeout_s=CALL_TIMEOUT_S) as client:
        setup = Setup([ServiceCaller(client, {})] * CONCURRENCY, new_run_id(), client, sessions)
        await workload.prepare(setup, CLIENTS)
    workload.violations = violations

    async with open_http(CALL_TIMEOUT_S) as http:
        with _background_load(endpoints, workload):
            for node_id, node in cluster.nodes.items():
                api = NodeApi(endpoints.urls[node_id], http)
                await _lead(api, workload, f"node {node_id} leads with the old release")
                await node.stop()
                set_program(node, THIS_RELEASE)
                await node.start()
                await _lead(api, workload, f"node {node_id} leads with this release")

        writer = workload.writers[0]
        token = sessions.tokens[writer.user]
        for node_id, url in endpoints.urls.items():
            violations += await _audit(url, workload, sessions)
            violations += await _use_new_features(url, writer, token, f"newcomer-{node_id}")
        comparison = await http.post(f"{api.url}/v1/cluster/comparisons", headers={"Authorization": f"Bearer {token}"})
    states = comparison.raise_for_status().json()["members"]
    if {"diverged", "disputed"} & set(states.values()):
        violations.append(f"the nodes' states differ: {states}")
    elif set(states.values()) != {"confirmed"}:
        raise BenchmarkError(f"not all states were compared: {states}")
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
            first = await api.status()
            if first.leader_id != first.node_id:
                with suppress(OperatorError):  # there is no leader, or the node is still catching up
                    await api.post("/v1/cluster/transfer", {"target": first.node_id})
                await trio.sleep(POLL_S)
                continue

            before = workload.successes.copy()
            fewest = 0
            while fewest < PHASE_SUCCESSES and not workload.violations:
                await trio.sleep(POLL_S)
                fewest = min(workload.successes[key] - count for key, count in before.items())
            last = await api.status()
            if last.term == first.term:
                requests = workload.successes.total() - before.total()
                print(f"{phase}: {requests:,} requests, {last.commit_index - first.commit_index:,} log entries")
                return
    raise BenchmarkError(f"the load was not served while {phase}")


async def _audit(url: str, workload: AuditedWrites, sessions: Sessions) -> list[str]:
    """Read all chats from one node, and describe how they differ from what was acknowledged."""
    violations = []
    async with Client([url], timeout_s=CALL_TIMEOUT_S, follow_leader=False) as client:
        member = client.in_session(sessions.tokens[workload.writers[0].user])
        for chat in workload.acknowledged:
            messages = [message async for message in member.iter_messages(chat)]
            violations += [f"{url}: {violation}" for violation in workload.audit(chat, messages)]
    return violations


async def _use_new_features(url: str, writer: Writer, token: str, username: str) -> list[str]:
    """Let a person join by a link, and be notified by a webhook from before the upgrade. Describe what goes wrong."""
    async with Client([url], timeout_s=CALL_TIMEOUT_S, follow_leader=False) as client:
        creator = client.in_session(token, writer.user)
        try:
            await creator.set_administrator(writer.user)
            await creator.set_registration(False)
            link = await creator.create_join_link([writer.chat])
            await client.register(username, PASSWORD, join_link=link.url)
            newcomer = await client.log_in(username, PASSWORD)
            for member in (creator, newcomer):
                await member.set_notifications(writer.chat, "all")
            alert = await client.in_session(writer.webhook, writer.user).send(writer.chat, "addressed to nobody")
        except RequestRejected as error:
            return [f"{url}: a valid request was rejected after the upgrade: {error}"]

        violations = []
        for member in (creator, newcomer):
            newest = (await member.chat(writer.chat)).last_notification
            if newest is None or newest.seq < alert.seq:
                violations.append(f"{url}: an alert does not notify user {member.user_id} at the level all")
        page = await newcomer.read(writer.chat, after=alert.seq - 1)
        if page.items[0].bot != BOT:
            violations.append(f"{url}: an alert lacks the label of its bot")
        return violations


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m harness.tools.rolling_upgrade", description="Test an upgrade.")
    parser.add_argument("program", type=Path, help="the `telegraft` command of an earlier release")
    program = parser.parse_args(arguments).program
    if missing := missing_for_certificates():
        parser.error(missing)
    try:
        print(f"upgrading from version {version_of(program)}")
    except BenchmarkError as error:
        parser.error(str(error))

    violations: list[str] = []
    verdict = Verdict.VALID
    try:
        with (
            temporary_authority(NODES) as authority,
            deployed(Deployment(NODES, None, [str(program.absolute())], authority)) as cluster,
        ):
            try:
                urls = list(cluster.client_urls().values())
                endpoints = wait_for_nodes(list(cluster.nodes.values()), lambda: trio.run(discover, urls))
                trio.run(upgrade, cluster, endpoints, violations)
            finally:
                trio.run(cluster.stop)
                violations += cluster.take_failures()
    except Exception:  # a crash of the test is no verdict on the upgrade
        traceback.print_exc()
        verdict = Verdict.UNKNOWN

    if violations:
        verdict = Verdict.INVALID
    print(*violations[:SHOWN_VIOLATIONS], verdict, sep="\n")
    return EXIT_CODES[verdict]


if __name__ == "__main__":
    sys.exit(main())
