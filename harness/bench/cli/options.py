"""The options that several benchmarks share, with their limits and validation."""

from collections.abc import Collection
from pathlib import Path
from typing import Annotated

import typer

from telegraft.harness.bench.cli.output import exit_on_error
from telegraft.impl.runtime.output import print_warning
lazy from telegraft.harness.bench.load.cluster import tmpfs_warning, version_of
lazy from telegraft.harness.bench.load.results import Load

MAX_TRIALS = 1000
MAX_SECONDS = 3600.0

MAX_CLIENTS = 10_000
"""More clients than a node accepts connections."""

Quick = Annotated[bool, typer.Option("--quick", help="Run a short version; the results are only indicative.")]
Directory = Annotated[
    Path | None,
    typer.Option("--dir", metavar="DIR", help="Folder for temporary data, on the disk to measure."),
]
Workloads = Annotated[
    str, typer.Option("--workload", metavar="NAME,...", help="Workloads to run; NAME:N overrides --clients.")
]
Clients = Annotated[
    str, typer.Option("--clients", metavar="N,...", help="Numbers of concurrent clients, separated by commas.")
]
Seconds = Annotated[
    float,
    typer.Option("--duration", metavar="SECONDS", min=0.1, max=MAX_SECONDS, help="Duration of each load."),
]
WarmUp = Annotated[
    float,
    typer.Option("--warm-up", metavar="SECONDS", min=0, max=MAX_SECONDS, help="Seconds of warm-up before each load."),
]
Rounds = Annotated[int, typer.Option("--rounds", min=1, max=100, help="Repetitions of each load; medians are shown.")]
Tls = Annotated[bool, typer.Option("--tls", help="Use TLS with clients and between the nodes.")]
Baseline = Annotated[
    Path | None,
    typer.Option("--baseline", exists=True, dir_okay=False, help="Another installation's `telegraft` to compare with."),
]


def require_folder(folder: Path | None, option: str, hint: str = "Choose an existing folder.") -> None:
    if folder is not None and not folder.is_dir():
        raise typer.BadParameter(f"{folder} is not a folder.\n{hint}", param_hint=option)


def require_baseline(program: Path | None) -> None:
    """Exit with a usage error if ``--baseline`` is not a ``telegraft`` command."""
    if program is not None:
        with exit_on_error():
            version_of(program)


def require_disk(directory: Path | None) -> None:
    """Raise ``BadParameter`` if ``--dir`` is not a folder, and warn if it is in memory."""
    require_folder(directory, "--dir")
    if warning := tmpfs_warning(directory):
        print_warning(warning)


def parse_loads(workloads: str, clients: str, rate: float, known: Collection[str]) -> list[Load]:
    """Return every combination of the comma-separated workloads and client counts. Raises ``BadParameter``."""
    counts = parse_clients(clients)
    loads = []
    for item in workloads.split(","):
        name, colon, own = item.strip().partition(":")
        if name not in known:
            message = f"unknown workload {name!r}; expected one of {', '.join(known)}"
            raise typer.BadParameter(message, param_hint="--workload")
        if colon and not (own.isdecimal() and 1 <= int(own) <= MAX_CLIENTS):
            message = f"{item!r} needs 1 to {MAX_CLIENTS:,} clients after the colon, such as {name}:64"
            raise typer.BadParameter(message, param_hint="--workload")
        loads += [Load(name, count, rate) for count in ([int(own)] if colon else counts)]
    return list(dict.fromkeys(loads))


def parse_clients(clients: str) -> list[int]:
    counts = [int(count) if count.strip().isdecimal() else 0 for count in clients.split(",")]
    if not all(1 <= count <= MAX_CLIENTS for count in counts):
        message = f"{clients!r} is not a list of numbers from 1 to {MAX_CLIENTS:,}, such as 1,16,64"
        raise typer.BadParameter(message, param_hint="--clients")
    return counts
