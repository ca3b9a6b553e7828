"""``telegraft bench load``: measures a running or temporary cluster under load."""

import shlex
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from linearizability.verdict import EXIT_CODES, ExitCode
from telegraft.harness.bench.cli.options import (
    Baseline,
    Clients,
    Directory,
    Rounds,
    Seconds,
    Tls,
    WarmUp,
    Workloads,
    parse_loads,
    require_baseline,
    require_disk,
    require_folder,
)
from telegraft.harness.bench.cli.output import exit_on_error, log, run_with_progress, show_loads
from telegraft.harness.bench.framework import BenchmarkError
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.output import EXIT_FAILED
lazy from linearizability.shared_output.html_document import write_atomically
lazy from telegraft.harness.bench.load import registry, report, results
lazy from telegraft.harness.bench.load.cluster import Deployment, deployed, parse_url, temporary_authority
lazy from telegraft.harness.bench.load.runner import run_checked_load
lazy from telegraft.harness.bench.load.systems import baseline_system, telegraft_system, temporary_system
lazy from telegraft.harness.verdict.checker_process import HistoryCheck
lazy from telegraft.impl.cli.options import node_urls
lazy from telegraft.impl.transport.tls.errors import CertificateUnusable


def load_command(
    cluster: Annotated[
        list[str] | None,
        typer.Option(
            "--cluster", metavar="URL", help="A running cluster: one node's URL, or all, repeated or with commas."
        ),
    ] = None,
    nodes: Annotated[int, typer.Option("--nodes", min=1, max=9, help="Nodes to start, without --cluster.")] = 3,
    workload: Workloads = "send,read",
    clients: Clients = "1,16,64,256",
    rate: Annotated[
        float, typer.Option("--rate", min=0, help="Requests/s of an open loop; 0 for a closed loop.")
    ] = 0.0,
    seconds: Seconds = 5.0,
    warm_up: WarmUp = 1.0,
    rounds: Rounds = 1,
    json: JsonOption = False,
    directory: Directory = None,
    out: Annotated[Path | None, typer.Option("--html", help="Write an HTML page with plots to this file.")] = None,
    check: Annotated[
        bool, typer.Option("--check", help="First record a short load and check its history. Not with --cluster.")
    ] = False,
    tls: Tls = False,
    tls_cost: Annotated[bool, typer.Option("--tls-cost", help="Compare a cluster with TLS and one without.")] = False,
    baseline: Baseline = None,
) -> None:
    """Measure the throughput, latency, errors and CPU time of a running or temporary cluster under load.

    Each client has one request in flight, and sends the next as soon as it has a response. With --rate, latency counts
    from the time a request was due, so a stall is charged to every request that waited. A refused client pauses for 0.1
    s, or as Retry-After asks. A node accepts 512 connections per address.

    The load leaves its users and chats in the cluster. If that requires login, it registers accounts. Set
    TELEGRAFT_CA for TLS, and TELEGRAFT_TOKEN to an administrator's token if registration is closed.

    In `team`, 24 people on all nodes have the web UI open, each in chats of 24, 6 and 2 members. For each message,
    reply, reaction or edit, they send 3.2 typing notices and 2.3 read markers, and make 13 reads. Every member's event
    stream must deliver it. `team` and the `browser` workloads imply --tls; add `send` to compare the latter with it.

    With --baseline or --tls-cost, the clusters take turns, and each is suspended during those of the others. A ratio
    divides the medians of their rounds. Targets apply to net throughput, which also counts the time for the work
    that is left after a turn. Errors void a comparison.

    In `noisy-neighbor`, one user makes 50 requests per second, first alone and then beside a user in 3,000 chats. On
    --clients connections, that user sends full batches, erases texts, catches up, searches, reads the largest pages and
    abandons subscriptions. Leave a core for this noise; the CPU times include it.

    A warning says when the generator or a busy machine limits the results. --json adds RSS, fsyncs per entry, leader
    changes and throughput over time. With --check, the exit code is that of the verdict.

    Workloads:
        send                 One message of 100 characters, at the leader.
        send-token           `send` by users who are logged in.
        send-beside-log-ins  `send` while another user logs in repeatedly.
        send-anywhere        `send` at all nodes.
        send-follower        `send` at the followers.
        send-one-connection  `send` with all clients on one user's WebSocket; raise `user_writes_per_s`.
        batch                100 messages per request.
        large                A message of 4,000 characters.
        many-chats           A message to the next of 500 chats.
        read                 A linearizable read of 10 messages, at the leader.
        read-follower        `read` at the followers and learners.
        mixed                Nine reads for each send.
        listen               A message to --clients subscribers, timed from its acknowledgment to the last delivery.
        listen-to-many       `listen` with ten messages.
        listen-follower      `listen` at the followers and learners.
        noisy-neighbor       One user sends and reads while another does the worst that the API allows.
        original             Each client is a user in five chats, and alternates reads and sends at random nodes.
        browser-send         `send` with a token and a browser's headers.
        browser-reply        The same with replies.
        browser-reaction     The same with reactions.
        browser-marker       The same with read markers, each of which moves.
        team                 The web UI's mix of requests, with subscribers. Version 0.2.0 gets `team-log` instead.
        team-log             `team` with pages of the log instead of the timeline, and names by id.

    Columns:
        per second    Successful requests after the warm-up, or deliveries in `listen`.
        leader µs     The leader's CPU time per request.
        follower µs   A follower's CPU time per request.
        generator µs  The load generator's CPU time per request.
        left ms       The nodes' CPU time from the last response until they are idle. Their µs include it.
        timers ms     Their mean CPU time for periodic work that became due between turns. No other column includes it.
        errors        Not done (503), unknown (504), refusals, timeouts, late requests, lost connections or deliveries.

    Examples:
        telegraft bench load --workload send --clients 1,16,64
        telegraft bench load --cluster http://127.0.0.1:8101 --rate 500
        telegraft bench load --workload team:64 --baseline old/bin/telegraft
        telegraft bench load --workload send:1 --tls-cost --rounds 5
        telegraft bench load --check --html load.html --json > a.json
    """
    loads = parse_loads(workload, clients, rate, registry.WORKLOADS)
    if cluster:
        cluster = parse_cluster(cluster)
    else:
        require_disk(directory)
    if check and cluster:
        raise typer.BadParameter("a history must start with a new cluster; omit --cluster", param_hint="--check")
    if cluster and (tls or tls_cost or baseline):
        raise typer.BadParameter("--tls, --tls-cost and --baseline start their own clusters", param_hint="--cluster")
    require_folder(out and out.parent, "--html")
    if out is not None and out.is_dir():
        raise typer.BadParameter(f"{out} is a folder; name a file", param_hint="--html")
    require_baseline(baseline)

    # A checked history is recorded without logins, and a cluster behind a trusted proxy requires them.
    trusts_proxy = not check and any(load.workload == registry.WITH_LOGINS for load in loads)
    plain = Deployment(nodes, directory, options={"proxies": ["127.0.0.1"]} if trusts_proxy else {})
    plain_loads = [load for load in loads if not registry.WORKLOADS[load.workload].needs_tls]
    if tls_cost and not plain_loads:
        raise typer.BadParameter("these workloads always use TLS; add one such as `send`", param_hint="--tls-cost")

    failure_code = ExitCode.UNKNOWN if check else EXIT_FAILED  # with --check, 1 means invalid
    with exit_on_error(CertificateUnusable, code=failure_code), ExitStack() as stack:
        deployment = plain
        started = []
        if not cluster:
            if tls or tls_cost or plain_loads != loads:
                deployment = plain._replace(authority=stack.enter_context(temporary_authority(nodes)))
            own = stack.enter_context(deployed(deployment))
            cluster = list(own.client_urls().values())
            started = list(own.nodes.values())
        judgement = check_short_load(cluster) if check else None

        systems = [telegraft_system(cluster, loads, nodes=started)]
        if baseline is not None:
            systems.append(stack.enter_context(baseline_system(baseline, deployment, loads)))
        if tls_cost:
            systems.append(stack.enter_context(temporary_system(results.WITHOUT_TLS, plain, plain_loads)))
        turns = run_with_progress(systems, loads, seconds, warm_up, rounds)
        measured = results.report_of_turns(cluster, turns, judgement)
        if out is not None:
            write_atomically(out, report.render(measured))
    show_loads(measured, json, msgspec.structs.asdict(measured))
    if judgement is not None:
        raise typer.Exit(EXIT_CODES[judgement.verdict])


def parse_cluster(values: list[str]) -> list[str]:
    """Return the URLs in the values of ``--cluster``. Raises ``BadParameter``."""
    urls = node_urls(values)
    try:
        for url in urls:
            parse_url(url)
    except BenchmarkError as error:
        raise typer.BadParameter(str(error), param_hint="--cluster") from None
    return urls


def check_short_load(urls: Sequence[str]) -> HistoryCheck:
    """Run a short load and check its history. If the history is not valid, keep the file and print its path."""
    with tempfile.NamedTemporaryFile(prefix="telegraft-load-", suffix=".jsonl", delete=False) as file:
        history = Path(file.name)
    judgement = run_checked_load(urls, history)
    if judgement.verdict == "valid":
        history.unlink()
    else:
        command = f"telegraft check {shlex.quote(str(history))} --model chat"
        log(f"{judgement.verdict}: inspect the history with `{command}`")
    return judgement
