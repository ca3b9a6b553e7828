"""``telegraft model trace``: is what real processes recorded a behaviour of the specification?

The exit code is the verdict: 0 valid, 1 invalid, 2 the files cannot be read, 3 unknown. With ``--json`` one object goes
to standard output and all words go to standard error.
"""

from __future__ import annotations

import json
import sys
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from impl.cli.options import JsonOption
from linearizability.verdict import EXIT_CODES
from model_checks.cli.exit_codes import NoAnswer

if TYPE_CHECKING:
    from model_checks.conformance.traces.validation import Result


MAX_WORDS = 400
"""The most characters shown of a message or a difference; ``--json`` has the whole text."""


def trace(
    files: Annotated[
        list[Path],
        typer.Argument(help="The trace of each node (*.jsonl), or a run folder.", show_default=False),
    ],
    as_json: JsonOption = False,
) -> None:
    """Check traces of real nodes against the specification. Exit code: 0 valid, 1 invalid, 2 unreadable, 3 unknown.

    Nodes record with `telegraft demo --trace`, `telegraft harness run --trace`, `telegraft cluster up --trace`, or the
    key `trace_file` of their configuration.
    """
    from model_checks.conformance.traces.reader import InvalidTraceFile
    from model_checks.conformance.traces.validation import validate

    progress = _Progress()
    try:
        result = validate(files, progress.told)
    except InvalidTraceFile as error:
        progress.end()
        raise NoAnswer(str(error)) from None
    progress.end()
    if as_json:
        typer.echo(json.dumps(record(result)))
    typer.echo("\n".join(words(result)), err=as_json)
    raise typer.Exit(EXIT_CODES[result.verdict])


class _Progress:
    """A progress line on a terminal; nothing elsewhere."""

    def __init__(self) -> None:
        self._shown = False

    def told(self, explained: int, records: int) -> None:
        if sys.stderr.isatty():
            self._shown = True
            sys.stderr.write(f"\r{explained:,} of {records:,} records explained ")
            sys.stderr.flush()

    def end(self) -> None:
        if self._shown:
            sys.stderr.write("\r\033[K")


def record(result: Result) -> dict[str, Any]:
    """The object that ``--json`` prints."""
    fields = asdict(result)
    for stop, one in zip(fields["frontier"], result.frontier, strict=True):
        stop["kind"] = one.kind.value
        stop["refusals"] = [refusal._asdict() for refusal in one.refusals]
    fields["ended"] = {str(node): why for node, why in result.ended.items()}
    fields["records_per_second"] = round(result.explained / result.seconds) if result.seconds else 0
    return fields


def words(result: Result) -> list[str]:
    """The report as lines of text."""
    lines = [
        f"{result.verdict}: {_short(result.why)}",
        f"  {result.explained:,} of {result.records:,} records; nodes: {len(result.nodes)}, processes: {result.lives}; "
        f"{result.seconds:.1f} s; {result.leaders} leaders elected, {result.committed} entries committed",
    ]
    if result.torn_lines:
        lines.append(f"  skipped: {result.torn_lines} incomplete lines, at which a node was killed")
    lines += [f"  the trace of node {node} ends before the node: {why}" for node, why in result.ended.items()]
    if result.judged < result.explained:
        lines.append(f"  properties of the whole cluster were checked {result.judged:,} times, the others always")
    for stop in result.frontier:
        lines += ["", f"node {stop.node}: {stop.explained:,} of {stop.records:,} records explained"]
        if stop.where:
            lines.append(f"  next, at {stop.where}: {_short(stop.record)}")
        if stop.problem:
            lines.append(f"  {_short(stop.problem)}")
        if stop.refusals:
            lines.append("  actions that it might be, and why each does not fit:")
            lines += [f"    {_short(refusal.action)}: {_short(refusal.why)}" for refusal in stop.refusals]
    if result.actions:
        counts = ", ".join(f"{name} {count:,}" for name, count in result.actions.items())
        lines += ["", f"actions: {counts}"]
    return lines


def _short(text: str) -> str:
    return text if len(text) <= MAX_WORDS else f"{text[:MAX_WORDS]}..."
