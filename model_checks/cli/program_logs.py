"""``telegraft model trace --model``: checks the logs of a user's program, and writes the reports."""

import json
from collections.abc import Sequence
from pathlib import Path

import typer

from linearizability.shared_output.ci_report import CheckResult
from linearizability.shared_output.closing_lines import with_closing_lines
from linearizability.shared_output.formatting import visible
from linearizability.shared_output.progress import StatusLine
from linearizability.verdict import ExitCode, Verdict
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.runtime.output import print_error
from telegraft.model_checks.ci_options import would_overwrite_input
from telegraft.model_checks.cli.common import CiReports, CommandError, write_file
from telegraft.model_checks.cli.saved_paths import running_model
from telegraft.model_checks.conformance.program_logs import report
from telegraft.model_checks.conformance.program_logs.log_folders import find_logs
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.validation import LogResult, audited, validate, with_unchecked
from telegraft.model_checks.counterexamples.page import render_without_path
from telegraft.model_checks.counterexamples.text import path_lines
from telegraft.model_checks.model_source import load_model


def check_logs(
    files: Sequence[Path], source: Path, constants: str | None, page: Path | None, ci: CiReports, *, as_json: bool
) -> int:
    """Check each log as a run of its own, and return the exit code."""
    if page is not None and (page in files or would_overwrite_input(page)):
        raise CommandError(f"--html would overwrite {page}; give it a path of its own")

    logs, skipped, unchecked = find_logs(files)
    with running_model(source), StatusLine() as line:
        model = LogModel(load_model(source, constants))
        results = [validate(model, file, line.show) for file in logs]
        results = with_unchecked(model, [audited(model, result) for result in results], unchecked)
        checks = {result.file: _check_result(model, result, ci) for result in results}
        page_problem = ""
        if page is not None:
            arguments = ["trace", *map(portable, files), "--model", portable(source)]
            arguments += [] if constants is None else ["--constants", constants]
            trace = report.overall_trace(model, results, skipped)
            page_problem = write_file(page, render_without_path(trace, arguments))

    coverage = report.coverage_lines(model, results)
    warnings = report.warning_lines(results, skipped)
    scope = [report.ALONE] if len(results) > 1 else []
    exit_code = ci.conclude_all(list(checks.values()), [*warnings, *scope, *coverage])
    if as_json:
        typer.echo(json.dumps(report.to_json(model, results, skipped)))

    first = report.worst(results)
    lines = [f"{first.verdict}: {report.overall_reason(results)}", *warnings]
    if details := checks[first.file].details:
        lines += [details, ""]
    lines += [*report.other_failures(results), *coverage]
    if first.verdict is Verdict.INVALID and page is None:
        lines.append("Add --html FILE to step through the states.")
    if not all(result.is_unusable for result in results):
        typer.echo(with_closing_lines("\n".join(lines), None if page_problem else page), err=as_json)
    elif warnings:
        typer.echo("\n".join(warnings), err=True)

    problems = [report.located_reason(result) for result in results if result.is_unusable]
    if page_problem:
        problems.append(page_problem)
    for problem in problems:
        print_error(problem)
    return ExitCode.USAGE if problems else exit_code


def _check_result(model: LogModel, result: LogResult, ci: CiReports) -> CheckResult:
    details = [visible(line) for line in result.evidence]
    if result.verdict is not Verdict.VALID and result.line is not None and not result.is_unusable:
        trace = report.trace_of(model, result)
        details = [*report.detail_lines(result, trace), "", *path_lines(trace)]
    return CheckResult(
        name=str(result.file),
        verdict=result.verdict,
        seconds=result.seconds,
        command=ci.command(only=result.file),
        reason=report.located_reason(result),
        details="\n".join(details),
        is_unusable=result.is_unusable,
        classname=ci.command(only=result.file),
    )
