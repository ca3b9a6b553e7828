"""Fills three nodes with files, and measures the transfers, the space that they take, and their effect on messages.

Each round measures another user alone and then beside the uploads, and stores its share of the files. So the rounds
cover all sizes of the state, with the snapshots and comparisons that the uploads cause.
"""

import math
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import NamedTuple

from telegraft.harness.bench.framework import BenchmarkError, Figure, Log, format_number
from telegraft.harness.bench.load import targets, uploaders
from telegraft.harness.bench.load.accounts import CALL_TIMEOUT_S
from telegraft.harness.bench.load.cluster import THIS_RELEASE, Deployment, deployed, fetch_counters, run_telegraft
from telegraft.harness.bench.load.generator import Generator
from telegraft.harness.bench.load.noisy_neighbor import OTHER_CLIENTS, OTHER_RATE
from telegraft.harness.bench.load.results import Load, summarize_systems
from telegraft.harness.bench.load.runner import run_loads
from telegraft.harness.bench.load.systems import System, baseline_system, telegraft_system
from telegraft.harness.bench.processes import BUSY_TIMEOUT_S, disk_bytes, peak_rss_mb, wait_until_idle
from telegraft.harness.chat.cluster import Node
from telegraft.impl.client.sync import SyncClient

MIB = 1024 * 1024

NODES = 3
UPLOADERS = 10

IDLE_S = 1.0

MAX_P99_RATIO = 3.0
MIN_SEND_RATIO = 0.95

SENDS = (Load("send", 1), Load("send", 64))
SEND_ROUNDS = 4
"""The comparisons with a baseline for each round of uploads. Their turns are short, and vary more."""
SEND_TURN_S = 1.5
WARM_UP_S = 0.3


class Plan(NamedTuple):
    """The options of ``telegraft bench files``."""

    mib: int
    rounds: int
    seconds: float  # of each measurement of the other user
    baseline: Path | None
    directory: Path | None


class _Round(NamedTuple):
    quiet_p99_ms: float
    p99_ms: float
    upload_s: float


def measure(plan: Plan, log: Log) -> list[Figure]:
    """Run the benchmark. Raises ``BenchmarkError`` or ``TelegraftError``."""
    with deployed(Deployment(NODES, plan.directory)) as cluster:
        nodes = [*cluster.nodes.values()]
        urls = [*cluster.client_urls().values()]
        system = telegraft_system(urls, SENDS, nodes=nodes)

        with SyncClient(urls, timeout_s=CALL_TIMEOUT_S) as anonymous:
            team = _create_team(anonymous, urls)
            client = anonymous.as_user(team.users[0])
            elections = _leader_changes(nodes)
            rounds = []
            for number in range(1, plan.rounds + 1):
                rounds.append(_run_round(system, team, client, plan.seconds, plan.mib * MIB * number // plan.rounds))
                log(f"round {number}: p99 {rounds[-1].p99_ms:.1f} ms, and {rounds[-1].quiet_p99_ms:.1f} ms when quiet")
            elections = _leader_changes(nodes) - elections

            stored_bytes = client.file_usage().used_bytes
            wait_until_idle(system.cpu_times_s, IDLE_S)
            download_s = _download_all(client, team, stored_bytes)

        stored_mib = stored_bytes / MIB
        upload_s = sum(one.upload_s for one in rounds)
        disk_mib = max(disk_bytes(node.data_dir) for node in nodes) / MIB
        figures = [
            Figure("elections during the uploads", elections, "", target=0),
            _p99_ratio(rounds),
            Figure(f"upload, {UPLOADERS} users", stored_mib / upload_s, "MiB/s"),
            Figure("download, 1 user", stored_mib / download_s, "MiB/s"),
            Figure("disk per node", disk_mib, "MiB", detail=f"for {stored_mib:,.0f} MiB of files"),
        ]
        if plan.baseline is not None:
            log("comparing plain sends with the baseline")
            figures += _send_ratios(system, plan.baseline, plan)

        # A backup takes a snapshot of all files, and compares the states.
        backup = nodes[0].data_dir.parent / "backup"
        figures.append(Figure("backup", run_telegraft(THIS_RELEASE, "backup", backup, "--cluster", urls[0]), "s"))
        peak_mb = max(peak_rss_mb(node) or math.nan for node in nodes)
        return [*figures, Figure("peak RSS", peak_mb, "MB", "below", targets.MAX_RSS_MB)]


def _create_team(client: SyncClient, urls: Sequence[str]) -> uploaders.Uploaders:
    users = [client.create_user(f"uploader{number}").user_id for number in range(UPLOADERS)]
    chat = client.as_user(users[0]).create_chat("files").chat_id
    for user in users[1:]:
        client.as_user(user).join(chat)
    return uploaders.Uploaders(urls, users, chat)


def _leader_changes(nodes: Sequence[Node]) -> int:
    counts = [fetch_counters(node.http).leader_changes for node in nodes]
    if None in counts:
        raise BenchmarkError("a node does not report its metrics")
    return round(max(count or 0 for count in counts))


def _run_round(
    system: System, team: uploaders.Uploaders, client: SyncClient, seconds: float, target_bytes: int
) -> _Round:
    """Measure the other user without and with uploads, and then upload until ``target_bytes`` are stored."""
    wait_until_idle(system.cpu_times_s, IDLE_S)
    quiet_p99_ms = _p99_ms(system, seconds)

    with uploaders.running(team, seconds=WARM_UP_S + seconds, files=sys.maxsize):
        start_s = time.perf_counter()
        p99_ms = _p99_ms(system, seconds)
    upload_s = time.perf_counter() - start_s

    missing = math.ceil((target_bytes - client.file_usage().used_bytes) / uploaders.FILE_BYTES)
    if missing > 0:
        with uploaders.running(team, seconds=BUSY_TIMEOUT_S, files=missing):
            start_s = time.perf_counter()
        upload_s += time.perf_counter() - start_s
    return _Round(quiet_p99_ms, p99_ms, upload_s)


def _p99_ms(system: System, seconds: float) -> float:
    """Send messages in an open loop, and return the p99 of their latency. Raises ``BenchmarkError`` if one fails."""
    endpoints = system.endpoints()
    workload = system.workloads["send"]
    workload.leader = endpoints.leader
    stats = Generator(endpoints.addresses, workload, OTHER_CLIENTS, rate=OTHER_RATE).run(seconds, warm_up_s=WARM_UP_S)
    if stats.errors or stats.late:
        raise BenchmarkError(f"messages failed: {dict(stats.errors)}, and {stats.late} were late")
    return stats.times.percentile(0.99) / 1000


def _p99_ratio(rounds: Sequence[_Round]) -> Figure:
    p99_ms = median(one.p99_ms for one in rounds)
    quiet_ms = median(one.quiet_p99_ms for one in rounds)
    ratios = [one.p99_ms / one.quiet_p99_ms for one in rounds]
    spread = f"{format_number(min(ratios))} to {format_number(max(ratios))}"
    detail = f"rounds: {spread}; medians: {format_number(p99_ms)} against {format_number(quiet_ms)} ms"
    return Figure(
        "p99 of messages beside uploads / when quiet", p99_ms / quiet_ms, "", "at most", MAX_P99_RATIO, detail
    )


def _download_all(client: SyncClient, team: uploaders.Uploaders, stored_bytes: int) -> float:
    """Download each file and compare it with what was sent. Return the seconds that this takes."""
    contents = {user: uploaders.content_of(user) for user in team.users}
    intact_bytes = 0
    start_s = time.perf_counter()
    for message in client.iter_messages(team.chat):
        for file in message.files:
            if b"".join(client.download(team.chat, file)) == contents[message.author]:
                intact_bytes += file.size
    if intact_bytes != stored_bytes:
        raise BenchmarkError(f"the files take {stored_bytes:,} bytes, but only {intact_bytes:,} came back intact")
    return time.perf_counter() - start_s


def _send_ratios(system: System, program: Path, plan: Plan) -> list[Figure]:
    """Compare plain sends on the filled cluster with those on an empty one of another installation."""
    with baseline_system(program, Deployment(NODES, plan.directory), SENDS) as baseline:
        rounds = plan.rounds * SEND_ROUNDS
        runs = run_loads([system, baseline], SENDS, seconds=SEND_TURN_S, warm_up_s=WARM_UP_S, rounds=rounds)
        rows = summarize_systems([*runs])
    pairs = zip(rows[system.name], rows[baseline.name], strict=True)
    return [targets.ratio(targets.NET_THROUGHPUT, *pair, baseline.name, MIN_SEND_RATIO) for pair in pairs]
