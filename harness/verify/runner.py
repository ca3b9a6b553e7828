"""Runs checks in subprocesses, derives their verdicts, and reports them as a table, CI reports and an exit code.

Each check is a command that a user can run by hand. It is ``valid`` or ``invalid`` only if the command says so; a
crash, a timeout or a usage error makes it ``unknown``. The command's output is kept in a log file.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from itertools import takewhile
from pathlib import Path
from typing import Any, NamedTuple

import trio

from linearizability.shared_output.ci_report import CheckResult, overall_verdict, write_ci_reports
from linearizability.shared_output.formatting import plural
from linearizability.verdict import EXIT_CODES, Verdict
from telegraft.harness.saved_runs.run_folder import make_unique
from telegraft.impl.runtime.output import (
    ERROR,
    EXIT_INTERRUPTED,
    EXIT_USAGE,
    print_error,
    print_result,
    without_ci_commands,
)
from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt
from telegraft.impl.runtime.processes.supervisor import describe_exit

Record = dict[str, Any]
"""The object that a command prints with ``--json``."""

VERDICTS = {0: Verdict.VALID, 1: Verdict.INVALID, 3: Verdict.UNKNOWN}

PROGRAMS = {"telegraft": (sys.executable, "-P", "-m", "telegraft.impl"), "python": (sys.executable, "-P")}
"""Checks run in this environment, whatever ``PATH`` and the working directory contain."""

TIMEOUT_S = 1800.0
STOP_TIMEOUT_S = 10.0
"""Time between SIGTERM and SIGKILL."""

DETAIL_LINES = 60
"""Reports quote this many lines from the end of the log of a check that is not valid."""


class Summary(NamedTuple):
    """The reason for a check's verdict, extracted from its JSON output. ``details`` defaults to the end of the check's
    log. ``command`` reruns only the part that failed, and defaults to the whole check."""

    reason: str
    details: str = ""
    command: str = ""


@dataclass(frozen=True, slots=True)
class Check:
    """A named command line whose result is a verdict. It may begin with ``NAME=VALUE``, as in a shell.

    With ``summarize``, the command is run with ``--json``. Without, the exit code alone is the verdict. ``needs``
    names the earlier checks whose files it reads.
    """

    name: str
    command: str
    summarize: Callable[[Record], Summary] | None = None
    timeout_s: float = TIMEOUT_S
    needs: tuple[str, ...] = ()


async def run_check(check: Check, folder: Path) -> CheckResult:
    """Run the check, with its log in ``folder``. Cancellation stops all of its processes."""
    words = shlex.split(check.command)
    variables = dict(word.split("=", 1) for word in takewhile(lambda word: word not in PROGRAMS, words))
    program, *arguments = words[len(variables) :]
    argv = [*PROGRAMS[program], *arguments, *(["--json"] if check.summarize else [])]
    log_path = folder / (re.sub(r"[^\w.]+", "-", check.name) + ".log")
    started = trio.current_time()
    verdict = Verdict.UNKNOWN
    summary = Summary(f"timed out after {check.timeout_s:.0f} s")
    try:
        with log_path.open("wb") as log, tempfile.TemporaryFile() as output, trio.move_on_after(check.timeout_s):
            process = await trio.run_process(
                argv,
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=output if check.summarize else log,
                stderr=log,
                check=False,
                start_new_session=True,
                deliver_cancel=_stop,
            )
            output.seek(0)
            verdict, summary = _interpret(check, process.returncode, output.read(), _tail(log_path))
        details = summary.details or "\n".join(_tail(log_path))
        details = "" if verdict is Verdict.VALID else f"{details}\nFull log: {log_path}"
    except OSError as error:
        verdict = Verdict.UNKNOWN
        summary = Summary(f"could not run: {error}")
        details = ""
    seconds = trio.current_time() - started
    return CheckResult(check.name, verdict, seconds, summary.command or check.command, summary.reason, details)


def _interpret(check: Check, exit_code: int, output: bytes, log: list[str]) -> tuple[Verdict, Summary]:
    verdict = VERDICTS.get(exit_code)
    last_line = next((line.strip("= ") for line in reversed(log) if line.strip()), "no output")
    if verdict is not None and check.summarize is None:
        return verdict, Summary(last_line)
    if verdict is not None and check.summarize is not None:
        with suppress(ValueError, LookupError, TypeError):  # no complete result was printed
            record = json.loads(output)
            if record["verdict"] == verdict:
                return verdict, check.summarize(record)
    return Verdict.UNKNOWN, Summary(f"ended without a verdict ({describe_exit(exit_code)}): {last_line}")


def _tail(path: Path) -> list[str]:
    with path.open(encoding="utf-8", errors="replace") as log:
        return [line.rstrip() for line in deque(log, maxlen=DETAIL_LINES)]


async def _stop(process: trio.Process) -> None:
    """Stop the process group of a check. trio cancels this function as soon as the check's own process has exited."""
    with suppress(ProcessLookupError, PermissionError):  # macOS raises the second for a group of zombies
        try:
            os.killpg(process.pid, signal.SIGTERM)
            await trio.sleep(STOP_TIMEOUT_S)
        finally:
            os.killpg(process.pid, signal.SIGKILL)


MAX_REASON_CHARS = 600
"""Longer reasons are shortened on the terminal; the reports and the logs have them in full."""

MAX_NAMED_CHECKS = 5


class Results:
    """Runs the checks of one command invocation and collects their results. ``folder`` holds their logs and runs."""

    def __init__(self, title: str, out: Path, *, junit: Path | None = None, markdown: Path | None = None) -> None:
        """Creates a new folder in ``out``, so that no check can read the files of an earlier invocation."""
        out.mkdir(parents=True, exist_ok=True)
        self.title = title
        self.folder = make_unique(out, datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ"))
        self.checks: dict[str, CheckResult] = {}
        self.notes: list[str] = []  # what the verdict does not cover
        self._junit = junit
        self._markdown = markdown
        self._started = time.monotonic()
        self._interrupted = False

    def expect(self, check: Check, reason: str = "did not start") -> None:
        """Record a placeholder ``unknown`` result for the check, which its real result replaces when it finishes."""
        self.checks[check.name] = CheckResult(check.name, Verdict.UNKNOWN, 0.0, check.command, reason)

    async def run(self, check: Check) -> Verdict:
        self.expect(check, "did not finish")
        self.save()  # if this process is killed, the reports say unknown
        self.progress(f"{check.name}: started")
        result = self.checks[check.name] = await run_check(check, self.folder)
        self.progress(f"{check.name}: {result.verdict} ({result.seconds:.0f} s)")
        if result.verdict is not Verdict.VALID:
            ERROR.write_line(_explanation(result))
        self.save()
        return result.verdict

    async def run_stages(self, stages: list[list[Check]], jobs: int, *, fail_fast: bool = False) -> None:
        """Run the stages in order, and up to ``jobs`` checks of a stage in parallel.

        With ``fail_fast``, the first check that is not valid stops all others, which remain ``unknown``.
        """
        running = trio.CancelScope()

        async def run_queue(checks: Iterator[Check]) -> None:
            for check in checks:
                await trio.lowlevel.checkpoint_if_cancelled()  # before the check is reported as started
                verdict = await self.run(check)
                if fail_fast and verdict is not Verdict.VALID and not running.cancel_called:
                    self.notes.append(f"Stopped by --fail-fast, because {check.name} is {verdict}.")
                    running.cancel()

        with running:
            for stage in stages:
                queue = iter(stage)
                async with trio.open_nursery() as nursery:
                    for _ in range(min(jobs, len(stage))):
                        nursery.start_soon(run_queue, queue)

    def save(self) -> list[str]:
        """Write the requested CI reports with the results so far. Returns an error message for each that failed."""
        results = list(self.checks.values())
        return write_ci_reports(self.title, results, junit=self._junit, markdown=self._markdown, notes=self.notes)

    def progress(self, message: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self._started), 60)
        ERROR.write_line(f"[{minutes}:{seconds:02}] {message}")

    def collect(self, run_checks: Callable[[], Awaitable[None]]) -> None:
        """Run ``run_checks`` under trio. Ctrl-C or SIGTERM ends the run early; the results so far are kept."""
        try:
            with sigterm_as_interrupt():
                trio.run(run_checks)
        except* KeyboardInterrupt:
            self._interrupted = True
            self.progress("interrupted")

    def report(self, *, as_json: bool) -> int:
        """Print the results and write the requested files. Returns the exit code."""
        results = list(self.checks.values())
        verdict = overall_verdict(results)
        seconds = time.monotonic() - self._started
        errors = self.save()
        report = f"report in {self._markdown}; " if self._markdown and not errors else ""
        last_line = f"{verdict.upper()}: {_totals(results)}; {seconds:.0f} s; {report}logs in {self.folder}"
        text = "\n".join([*_table(results), "", *self.notes, last_line])
        if as_json:
            ERROR.write_line(text)
            checks = [asdict(result) | {"seconds": round(result.seconds, 3)} for result in results]
            record = {
                "verdict": verdict,
                "seconds": round(seconds, 3),
                "folder": str(self.folder),
                "checks": checks,
                "notes": self.notes,
            }
            text = json.dumps(record)
        exit_code = print_result(
            without_ci_commands(text), EXIT_INTERRUPTED if self._interrupted else EXIT_CODES[verdict]
        )
        for error in errors:
            print_error(error)
        return EXIT_USAGE if errors else exit_code


def _totals(results: list[CheckResult]) -> str:
    """Say how many checks passed, and which did not."""
    if not results:
        return "no check finished"

    passed = [result for result in results if result.verdict is Verdict.VALID]
    parts = [f"{len(passed)} of {plural(len(results), 'check')} passed"]
    for verdict, outcome in ((Verdict.INVALID, "failed"), (Verdict.UNKNOWN, "gave no answer")):
        if names := [result.name for result in results if result.verdict is verdict]:
            more = ", ..." if len(names) > MAX_NAMED_CHECKS else ""
            parts.append(f"{len(names)} {outcome} ({', '.join(names[:MAX_NAMED_CHECKS])}{more})")
    return ", ".join(parts)


def _table(results: list[CheckResult]) -> list[str]:
    """Return the lines of a table of check results, followed by the reason for each verdict other than ``valid``."""
    rows = [("check", "result", "time", "command")]
    rows += [(result.name, result.verdict, f"{result.seconds:.0f} s", result.command) for result in results]
    width = max(len(row[0]) for row in rows)
    lines = [f"{name:{width}}  {verdict:7}  {seconds:>6}  {command}" for name, verdict, seconds, command in rows]
    for result in results:
        if result.verdict is not Verdict.VALID and result.seconds:  # an interrupt needs no explanation
            lines += ["", _explanation(result)]
    return lines


def _explanation(result: CheckResult) -> str:
    reason = textwrap.shorten(result.reason, MAX_REASON_CHARS, placeholder=" ...")
    return f"{result.name} is {result.verdict}: {reason}\n  repeat: {result.command}"
