"""``telegraft bench load`` and ``telegraft bench peers``: thin over ``harness.bench.load``."""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from impl.cli.options import JsonOption
from impl.runtime.output import EXIT_FAILED, EXIT_USAGE
from linearizability.verdict import EXIT_CODES, ExitCode

if TYPE_CHECKING:
    from harness.bench.load.generator import Tally
    from harness.bench.load.results import LoadRun, Step
    from harness.run.checker_process import Judgement

MAX_CLIENTS = 10_000
"""A connection each, or one to each node: more than a node takes."""

MAX_SECONDS = 3600.0

PROGRESS_S = 0.5


def load_command(
    cluster: Annotated[
        list[str] | None,
        typer.Option(
            "--cluster", metavar="URL", help="A node, which names the others; or all, each with an option of its own."
        ),
    ] = None,
    nodes: Annotated[int, typer.Option("--nodes", min=1, max=9, help="Without --cluster: nodes to start.")] = 3,
    workload: Annotated[str, typer.Option("--workload", help="One or several, with commas.")] = "send,read",
    clients: Annotated[str, typer.Option("--clients", help="How many at a time, with commas.")] = "1,16,64,256",
    rate: Annotated[
        float, typer.Option("--rate", min=0, help="Requests/s that are due, whatever the answers take; 0: no pauses.")
    ] = 0.0,
    seconds: Annotated[float, typer.Option("--seconds", min=0.1, max=MAX_SECONDS, help="Of each load.")] = 5.0,
    warm_up: Annotated[float, typer.Option("--warm-up", min=0, max=MAX_SECONDS, help="Seconds before each.")] = 1.0,
    rounds: Annotated[int, typer.Option("--rounds", min=1, max=100, help="Of all loads; medians are shown.")] = 1,
    json: JsonOption = False,
    directory: Annotated[
        Path | None,
        typer.Option("--directory", help="Without --cluster: where the nodes keep their data; the disk that counts."),
    ] = None,
    out: Annotated[Path | None, typer.Option("--out", help="Write a page with plots into this file.")] = None,
    check: Annotated[
        bool, typer.Option("--check", help="Without --cluster: first record a short load, and check its history.")
    ] = False,
) -> None:
    """Put a running cluster, or one of its own, under load: throughput, times of answers, errors, cost."""
    from contextlib import nullcontext

    import msgspec

    from harness.bench.load.measure import measured, telegraft
    from harness.bench.load.nodes import NoCluster, address_of
    from harness.bench.load.own_nodes import own_nodes
    from harness.bench.load.page import render
    from harness.bench.load.report import report_of, show, shown
    from harness.bench.load.workloads import WITH_LOG_INS, WORKLOADS
    from impl.transport.tls.certificates import CertificateUnusable
    from linearizability.report.html_document import write_whole

    steps = steps_of(workload, clients, rate, WORKLOADS)
    if not cluster:
        check_folder(directory)
    try:
        for url in cluster or ():
            address_of(url)
    except NoCluster as error:
        raise typer.BadParameter(str(error), param_hint="--cluster") from None
    if check and cluster:
        words = "a history begins with its cluster: leave out --cluster, and the load starts one"
        raise typer.BadParameter(words, param_hint="--check")
    if out is not None and not out.resolve().parent.is_dir():
        raise typer.BadParameter(f"{out.parent} is not a folder: name a file in one that is", param_hint="--out")
    progress = Progress(seconds)
    try:
        logs_in = any(step.workload == WITH_LOG_INS for step in steps)
        own = own_nodes(nodes, directory, is_proxy=logs_in and not check)  # a history is recorded without log-ins
        with nullcontext(cluster) if cluster else own as urls:
            judgement = checked_first(urls) if check else None
            system = telegraft(urls, steps)
            load = measured([system], steps, seconds=seconds, warm_up_s=warm_up, rounds=rounds, progress=progress.tell)
            runs = [progress.ended(name, run) for name, run in load]
            report = report_of(urls, runs, judgement)
        if out is not None:
            write_whole(out, render(report))
    except (NoCluster, CertificateUnusable, OSError) as error:
        typer.echo(f"telegraft: {error}", err=True)
        raise typer.Exit(ExitCode.UNKNOWN if check else EXIT_FAILED) from None  # with --check, 1 means invalid
    if json:
        sys.stdout.write(msgspec.json.encode(report).decode() + "\n")
    else:
        show(shown(report))
    if judgement is not None:
        raise typer.Exit(EXIT_CODES[judgement.verdict])


def checked_first(urls: Sequence[str]) -> Judgement:
    """The verdict on a short load; a history that is not valid is kept, and named."""
    from harness.bench.load.checked import checked

    with tempfile.NamedTemporaryFile(prefix="telegraft-load-", suffix=".jsonl", delete=False) as file:
        history = Path(file.name)
    judgement = checked(urls, history)
    if judgement.verdict == "valid":
        history.unlink()
    else:
        typer.echo(f"{judgement.verdict}: look at it with `telegraft check {history} --model chat`", err=True)
    return judgement


def compare_command(
    before: Annotated[Path, typer.Argument(metavar="A.json", help="What `bench load --json` printed.")],
    after: Annotated[Path, typer.Argument(metavar="B.json", help="The same, later or elsewhere.")],
) -> None:
    """Two reports of `bench load` side by side."""

    from harness.bench.load.report import UnusableReport, compared, read_report, show

    try:
        show(compared(read_report(before), read_report(after)))
    except UnusableReport as error:
        typer.echo(f"telegraft: {error}", err=True)
        raise typer.Exit(EXIT_USAGE) from None


def peers_command(
    workload: Annotated[str, typer.Option("--workload", help="One or several, with commas.")] = "send,read",
    clients: Annotated[str, typer.Option("--clients", help="How many at a time, with commas.")] = "1,16,64,256",
    seconds: Annotated[float, typer.Option("--seconds", min=0.1, max=MAX_SECONDS, help="Of each load.")] = 5.0,
    warm_up: Annotated[float, typer.Option("--warm-up", min=0, max=MAX_SECONDS, help="Seconds before each.")] = 1.0,
    rounds: Annotated[int, typer.Option("--rounds", min=1, max=100, help="Of all loads; medians are compared.")] = 3,
    json: JsonOption = False,
    directory: Annotated[
        Path | None, typer.Option("--directory", help="Where both keep their data: the disk that counts.")
    ] = None,
) -> None:
    """Three nodes of ours beside three of etcd, and of PySyncObj, on this machine: the same loads in turns."""
    import msgspec

    from harness.bench.load import etcd, peers, pysyncobj
    from harness.bench.load.nodes import NoCluster
    from harness.bench.load.report import show

    steps = steps_of(workload, clients, 0.0, etcd.WORKLOADS)
    check_folder(directory)
    progress = Progress(seconds)
    try:
        program = etcd.binary()
    except NoCluster as error:
        typer.echo(f"telegraft: {error}", err=True)
        raise typer.Exit(EXIT_USAGE) from None
    if not pysyncobj.is_there():
        typer.echo(pysyncobj.MISSING, err=True)
    try:
        load = peers.compared(
            program, steps, directory, seconds=seconds, warm_up_s=warm_up, rounds=rounds, progress=progress.tell
        )
        runs = [(name, progress.ended(name, run)) for name, run in load]
    except (NoCluster, OSError) as error:
        typer.echo(f"telegraft: {error}", err=True)
        raise typer.Exit(EXIT_FAILED) from None
    rows = peers.compared_rows(runs)
    if json:
        sys.stdout.write(msgspec.json.encode({"rows": rows}).decode() + "\n")
    else:
        show(peers.shown(rows))


def check_folder(directory: Path | None) -> None:
    """Raises ``BadParameter`` if ``--directory`` is not a folder, and warns if it is not on a disk."""
    from harness.bench.load.own_nodes import in_memory

    if directory is not None and not directory.is_dir():
        raise typer.BadParameter(f"{directory} is not a folder: name one that exists", param_hint="--directory")
    if warning := in_memory(directory):
        typer.echo(f"telegraft: {warning}", err=True)


def steps_of(workloads: str, clients: str, rate: float, known: Collection[str]) -> list[Step]:
    """All loads of one round, of the ``known`` workloads. Raises ``BadParameter``."""
    from harness.bench.load.results import Step

    names = [name.strip() for name in workloads.split(",")]
    for name in names:
        if name not in known:
            raise typer.BadParameter(f"{name!r} is none of {', '.join(known)}", param_hint="--workload")
    counts = [int(count) if count.strip().isdecimal() else 0 for count in clients.split(",")]
    if not all(1 <= count <= MAX_CLIENTS for count in counts):
        words = f"{clients!r} is no list of numbers from 1 to {MAX_CLIENTS:,}: write 1,16,64"
        raise typer.BadParameter(words, param_hint="--clients")
    return [Step(name, count, rate) for name in names for count in counts]


class Progress:
    """Shows the progress on standard error: one line for each run, which is rewritten during the run on a terminal."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._is_terminal = sys.stderr.isatty()
        self._said_s = 0.0

    def tell(self, system: str, step: Step, tally: Tally) -> None:
        """Show a run in progress."""
        now_s = time.monotonic()
        if not self._is_terminal or now_s < self._said_s + PROGRESS_S or not tally.over_time:
            return
        self._said_s = now_s
        at_s, count = tally.over_time[-1]
        p50_ms = tally.times.percentile(0.5) / 1000
        words = (
            f"{min(round(at_s), self._seconds):g} of {self._seconds:g} s, {count / at_s:,.0f}/s, p50 {p50_ms:.1f} ms"
        )
        self._say(f"{system}, {_words(step)}: {words}", "")

    def ended(self, system: str, run: LoadRun) -> LoadRun:
        """Show a run that has ended, and return it."""
        errors = f", {sum(run.errors.values()):,} errors" if run.errors else ""
        self._say(f"{system}, {_words(run.step)}: {run.per_s:,.0f}/s, p50 {run.p50_ms:.1f} ms{errors}", "\n")
        return run

    def _say(self, words: str, end: str) -> None:
        print(f"\r\x1b[K{words}" if self._is_terminal else words, end=end, file=sys.stderr, flush=True)


def _words(step: Step) -> str:
    at = f" at {step.rate:g}/s" if step.rate else ""
    return f"{step.workload}{at}, {step.clients} {'client' if step.clients == 1 else 'clients'}"
