"""The commands that check the implementation against the specification: ``cover``, ``trace`` and ``contracts``."""

import json
import os
import time
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from linearizability.shared_output.closing_lines import with_closing_lines
from linearizability.shared_output.progress import StatusLine
from telegraft.impl.cli.options import JsonOption
from telegraft.impl.runtime.extras import missing_extra
from telegraft.model_checks.ci_options import Junit, Markdown
from telegraft.model_checks.cli.common import CiReports, CommandError, parse_size, print_list
from telegraft.model_checks.cli.program_logs import check_logs
from telegraft.model_checks.cli.saved_paths import ModelOption
from telegraft.model_checks.contracts.contract import NoSuchContract, all_contracts, find_contract
from telegraft.model_checks.contracts.run import (
    BUDGET_S,
    check_contracts,
    overall_verdict,
    summary,
    table_header,
    table_rows,
    to_json,
)
lazy from telegraft.model_checks.conformance.edge_cover import models, report
lazy from telegraft.model_checks.conformance.traces.reader import InvalidTraceFile
lazy from telegraft.model_checks.conformance.traces.validation import Result, validate

MAX_CHARACTERS = 400
"""Characters shown of a message or difference; ``--json`` has the full text."""


def cover_command(
    context: typer.Context,
    model: Annotated[
        list[str] | None, typer.Option(help="Models to cover; 'list' shows all.", show_default="by size")
    ] = None,
    size: Annotated[
        str, typer.Option(metavar="ci|deep", help="ci: half a minute. deep: minutes, with larger models.")
    ] = "ci",
    as_json: JsonOption = False,
    junit: Junit = None,
    markdown: Markdown = None,
) -> None:
    """Drive real cores over every edge of small models.

    Exit code: 0 valid, 1 a core took a step that is not an edge, 2 usage error, 3 coverage is too low or unexplained.

    Examples:
        telegraft model cover
        telegraft model cover --model restarts --junit junit.xml
    """
    if model == ["list"]:
        print_list({each.name: each.about for each in models.MODELS.values()}, as_json=as_json)
        return

    ci_reports = CiReports(context, junit, markdown)
    of_size = models.CI if parse_size(size) == "ci" else models.DEEP
    for name in model or []:
        if name not in models.MODELS:
            raise CommandError(f"unknown model {name!r}; expected one of {', '.join(models.MODELS)}")
    chosen = [models.MODELS[name] for name in model] if model else of_size

    reports = []
    details = []
    for each in chosen:
        started = time.perf_counter()
        reports.append(report.cover_model(each))
        details.append("\n".join(report.report_lines(reports[-1])))
        typer.echo(f"{each.name}: {time.perf_counter() - started:.1f} s", err=True)
        typer.echo(details[-1], err=as_json)

    totals = report.summary_lines(reports)
    exit_code = ci_reports.conclude(report.verdict(reports), [*totals, *details])
    typer.echo(with_closing_lines("\n".join(totals)), err=as_json)
    if as_json:
        typer.echo(json.dumps(report.to_json(reports)))
    raise typer.Exit(exit_code)


def trace_command(
    context: typer.Context,
    files: Annotated[
        list[Path],
        typer.Argument(
            metavar="FILES...",
            help="The trace of each node (*.jsonl), or a run folder. With --model: one log per run, or their folder.",
            show_default=False,
        ),
    ],
    as_json: JsonOption = False,
    junit: Junit = None,
    markdown: Markdown = None,
    source: ModelOption = None,
    constants: Annotated[
        str | None, typer.Option("--constants", metavar="VALUE", help="With --model: replace its CONSTANTS.")
    ] = None,
    page: Annotated[Path | None, typer.Option("--html", help="With --model: also write the result as HTML.")] = None,
) -> None:
    """Check traces of real nodes against the specification, or your program's logs against your model.

    Nodes record with `telegraft demo --trace`, `telegraft harness run --trace`, `telegraft cluster up --trace`, or the
    key `trace_file` of their configuration.

    Your program logs one JSON line per step, such as `{"action": "Tell(2)"}`. See
    `telegraft manual conformance/program_logs`.

    Exit code: 0 valid, 1 invalid, 2 unreadable, 3 unknown.

    Examples:
        telegraft model trace runs/latest
        telegraft model trace node-1.jsonl node-2.jsonl node-3.jsonl
        telegraft model trace steps.jsonl --model commit.py --html report.html
    """
    ci_reports = CiReports(context, junit, markdown)
    if source is not None:
        raise typer.Exit(check_logs(files, source, constants, page, ci_reports, as_json=as_json))
    if constants is not None or page is not None:
        raise CommandError("--constants and --html require --model")

    try:
        with StatusLine() as line:
            result = validate(files, lambda done, total: line.show(f"{done:,} of {total:,} records validated"))
    except InvalidTraceFile as error:
        raise CommandError(f"{error} (for a log of your own program, add --model)") from None

    lines = _trace_lines(result)
    exit_code = ci_reports.conclude(result.verdict, lines)
    if as_json:
        typer.echo(json.dumps(_trace_json(result)))
    typer.echo(with_closing_lines("\n".join(lines)), err=as_json)
    raise typer.Exit(exit_code)


def _trace_json(result: Result) -> dict[str, Any]:
    """Return the object that ``--json`` prints."""
    fields = asdict(result)
    for stop, one in zip(fields["frontier"], result.frontier, strict=True):
        stop["kind"] = one.kind.value
        stop["refusals"] = [refusal._asdict() for refusal in one.refusals]
    fields["ended"] = {str(node): why for node, why in result.ended.items()}
    fields["records_per_second"] = round(result.explained / result.seconds) if result.seconds else 0
    return fields


def _trace_lines(result: Result) -> list[str]:
    """Return the result of trace validation as lines of text."""
    lines = [
        f"{result.verdict}: {_truncate(result.why)}",
        f"  {result.explained:,} of {result.records:,} records; nodes: {len(result.nodes)}, processes: {result.lives}; "
        f"{result.seconds:.1f} s; {result.leaders} leaders elected, {result.committed} entries committed",
    ]
    if result.torn_lines:
        lines.append(f"  skipped: {result.torn_lines} incomplete lines, at which a node was killed")
    lines += [f"  the trace of node {node} ends before the node: {why}" for node, why in result.ended.items()]
    if result.judged < result.explained:
        lines.append(f"  global properties were checked {result.judged:,} times, the others at every step")
    for stop in result.frontier:
        lines += ["", f"node {stop.node}: {stop.explained:,} of {stop.records:,} records explained"]
        if stop.where:
            lines.append(f"  next, at {stop.where}: {_truncate(stop.record)}")
        if stop.problem:
            lines.append(f"  {_truncate(stop.problem)}")
        if stop.refusals:
            lines.append("  actions that it might be, and why each does not fit:")
            lines += [f"    {_truncate(refusal.action)}: {_truncate(refusal.why)}" for refusal in stop.refusals]
    if result.actions:
        counts = ", ".join(f"{name} {count:,}" for name, count in result.actions.items())
        lines += ["", f"actions: {counts}"]
    return lines


def _truncate(text: str) -> str:
    return text if len(text) <= MAX_CHARACTERS else f"{text[:MAX_CHARACTERS]}..."


def contracts_command(
    context: typer.Context,
    target: Annotated[
        list[str] | None, typer.Option("--target", help="Check only this contract; repeatable.", show_default="all")
    ] = None,
    quick: Annotated[
        bool, typer.Option("--quick", help="Omit the slow contracts, unless --target names them.")
    ] = False,
    budget: Annotated[
        float,
        typer.Option("--deadline", metavar="SECONDS", min=1, help="CPU seconds for each exploration."),
    ] = BUDGET_S,
    jobs: Annotated[int, typer.Option("--jobs", min=1, help="Parallel explorations.", show_default="all cores")] = (
        os.cpu_count() or 1
    ),
    as_json: JsonOption = False,
    junit: Junit = None,
    markdown: Markdown = None,
) -> None:
    """Verify by symbolic execution that the core matches the specification and that injected bugs are caught.

    Exit code: 0 valid, 1 a contract was refuted, 2 usage error, 3 unknown.

    Examples:
        telegraft model contracts
        telegraft model contracts --target up_to_date
    """
    if missing := missing_extra("verify", "crosshair"):
        raise CommandError(missing)
    try:
        chosen = [find_contract(name) for name in target] if target else list(all_contracts())
    except NoSuchContract as error:
        raise CommandError(f"--target: {error}") from None
    if quick and not target:
        chosen = [contract for contract in chosen if not contract.is_slow]

    ci_reports = CiReports(context, junit, markdown)
    width = max(len("contract"), *(len(contract.name) for contract in chosen))
    table = [table_header(width)]
    typer.echo(table[0], err=as_json)
    findings = []
    for finding in check_contracts(chosen, budget_s=budget, jobs=jobs):
        findings.append(finding)
        table.append("\n".join(table_rows(finding, width)))
        typer.echo(table[-1], err=as_json)

    exit_code = ci_reports.conclude(overall_verdict(findings), [summary(findings), *table])
    typer.echo(f"\n{summary(findings)}", err=as_json)
    if as_json:
        typer.echo(json.dumps(to_json(findings), ensure_ascii=False))
    raise typer.Exit(exit_code)
