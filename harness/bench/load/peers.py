"""Telegraft beside other replicated systems: the same loads in turns, and the ratios of their medians."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from itertools import chain
from pathlib import Path

import msgspec
from rich.console import Group
from rich.text import Text

from harness.bench.load import etcd, pysyncobj
from harness.bench.load.measure import Progress, System, measured, telegraft
from harness.bench.load.own_nodes import own_nodes
from harness.bench.load.report import number, table_of
from harness.bench.load.results import LoadRun, Row, Step, rows_of


class Side(msgspec.Struct, frozen=True):
    """The results of one system."""

    per_s: float
    p50_ms: float
    p99_ms: float
    errors: int


class Compared(msgspec.Struct, frozen=True):
    """One load on all systems. ``ratio`` is our throughput divided by etcd's: above 1, ours is ahead."""

    workload: str
    clients: int
    ours: Side
    etcd: Side
    ratio: float | None
    pysyncobj: Side | None  # if it is installed, and has such a load
    doubt: str


def compared(
    program: str,
    steps: Sequence[Step],
    directory: Path | None,
    *,
    seconds: float,
    warm_up_s: float,
    rounds: int,
    progress: Progress,
) -> Iterator[tuple[str, LoadRun]]:
    """Each run as it ends, with the name of its system. ``program`` is etcd's. Raises ``NoCluster``."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="telegraft-peers-", dir=directory)))
        ours = telegraft(stack.enter_context(own_nodes(etcd.NODES, folder)), steps)
        group = stack.enter_context(etcd.running(program, folder))
        names = {step.workload for step in steps}
        made = {name: etcd.WORKLOADS[name](group) for name in names}
        systems = [ours, System("etcd", lambda: etcd.look(group.addresses), made)]
        if pysyncobj.is_there() and names & pysyncobj.WORKLOADS.keys():
            third = stack.enter_context(pysyncobj.running(folder))
            made = {name: workload(third) for name, workload in pysyncobj.WORKLOADS.items()}
            systems.append(System("pysyncobj", lambda: pysyncobj.look(third.addresses), made))
        yield from measured(systems, steps, seconds=seconds, warm_up_s=warm_up_s, rounds=rounds, progress=progress)


def compared_rows(runs: Sequence[tuple[str, LoadRun]]) -> list[Compared]:
    """One row for each load: medians of each system."""
    ours, theirs, others = (
        rows_of([run for name, run in runs if name == system]) for system in ("telegraft", "etcd", "pysyncobj")
    )
    third = {(row.workload, row.clients): _side(row) for row in others}
    return [
        Compared(
            workload=our.workload,
            clients=our.clients,
            ours=_side(our),
            etcd=_side(their),
            ratio=round(our.per_s / their.per_s, 2) if their.per_s else None,
            pysyncobj=third.get((our.workload, our.clients)),
            doubt=our.doubt or their.doubt,
        )
        for our, their in zip(ours, theirs, strict=True)
    ]


def _side(row: Row) -> Side:
    return Side(row.per_s, row.p50_ms, row.p99_ms, sum(row.errors.values()))


def shown(rows: Sequence[Compared]) -> Group:
    """The rows as a table, with doubts about them below."""
    table = table_of(
        "workload",
        "clients",
        "ours/s",
        "p50 ms",
        "p99",
        "etcd/s",
        "p50 ms",
        "p99",
        "ratio",
        "PySyncObj/s",
        "",
    )
    for row in rows:
        sides = {"ours": row.ours, "etcd": row.etcd}
        figures = [(f"{side.per_s:,.0f}", number(side.p50_ms), number(side.p99_ms)) for side in sides.values()]
        errors = ", ".join(f"{side.errors:,} errors ({name})" for name, side in sides.items() if side.errors)
        ratio = "?" if row.ratio is None else f"{row.ratio:.2f}"
        third = "" if row.pysyncobj is None else f"{row.pysyncobj.per_s:,.0f}"
        table.add_row(row.workload, str(row.clients), *chain(*figures), ratio, third, errors)
    return Group(table, *(Text(f"{row.workload}, {row.clients} clients: {row.doubt}.") for row in rows if row.doubt))
