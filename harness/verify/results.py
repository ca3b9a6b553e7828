"""Collects the results of checks: progress lines while they run, then the table, the CI reports and the exit code."""

from __future__ import annotations

import json
import textwrap
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path

import trio

from harness.run.run_folder import make_unique
from harness.verify.runner import Check, run_check
from impl.runtime.output import ERROR, EXIT_INTERRUPTED, EXIT_USAGE, answer
from impl.runtime.shutdown import ended_in_order
from linearizability.ci_report import CheckResult, overall_verdict, write_ci_reports
from linearizability.verdict import EXIT_CODES, Verdict

MAX_REASON_CHARS = 600
"""Longer reasons are shortened on the terminal; the reports and the logs have them in full."""


class Results:
    """The results of one invocation. ``folder`` holds its logs and recorded runs."""

    def __init__(self, title: str, out: Path, *, junit: Path | None = None, markdown: Path | None = None) -> None:
        """Creates a new folder in ``out``, so that no check can read the files of an earlier invocation."""
        out.mkdir(parents=True, exist_ok=True)
        self.title = title
        self.folder = make_unique(out, datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ"))
        self.checks: dict[str, CheckResult] = {}
        self.notes: list[str] = []  # what the verdict does not cover
        self._junit, self._markdown = junit, markdown
        self._started = time.monotonic()
        self._interrupted = False

    def expect(self, check: Check, reason: str = "did not start") -> None:
        """Count the check as ``unknown`` until it has finished."""
        self.checks[check.name] = CheckResult(check.name, Verdict.UNKNOWN, 0.0, check.command, reason)

    async def run(self, check: Check) -> None:
        self.expect(check, "did not finish")
        self.save()  # if this process is killed, the reports say unknown
        self.progress(f"{check.name}: started")
        result = self.checks[check.name] = await run_check(check, self.folder)
        self.progress(f"{check.name}: {result.verdict} ({result.seconds:.0f} s)")

    def save(self) -> list[str]:
        """Write the requested CI reports with the results so far. Returns an error message for each that failed."""
        results = list(self.checks.values())
        return write_ci_reports(self.title, results, junit=self._junit, markdown=self._markdown, notes=self.notes)

    def progress(self, message: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self._started), 60)
        ERROR.say(f"[{minutes}:{seconds:02}] {message}")

    def collect(self, run_checks: Callable[[], Awaitable[None]]) -> None:
        """Call ``run_checks``. Ctrl-C and SIGTERM stop it and keep the results so far."""
        try:
            with ended_in_order():
                trio.run(run_checks)
        except* KeyboardInterrupt:
            self._interrupted = True
            self.progress("interrupted")

    def report(self, *, as_json: bool) -> int:
        """Print the results and write the requested files. Returns the exit code."""
        results = list(self.checks.values())
        verdict, seconds = overall_verdict(results), time.monotonic() - self._started
        errors = self.save()
        counts = Counter(result.verdict for result in results)
        totals = ", ".join(f"{counts[each]} {each}" for each in Verdict if counts[each]) or "no check finished"
        last_line = f"{verdict.upper()}: {totals}; {seconds:.0f} s; logs in {self.folder}"
        text = "\n".join([*_table(results), "", *self.notes, last_line])
        if as_json:
            ERROR.say(text)
            checks = [asdict(result) | {"seconds": round(result.seconds, 3)} for result in results]
            record = {"verdict": verdict, "seconds": round(seconds, 3), "folder": str(self.folder), "checks": checks}
            text = json.dumps(record)
        exit_code = answer(text, EXIT_INTERRUPTED if self._interrupted else EXIT_CODES[verdict])
        for error in errors:
            ERROR.say(f"telegraft: {error}")
        return EXIT_USAGE if errors else exit_code


def _table(results: list[CheckResult]) -> list[str]:
    """One row for each check, then the reason of each that is not valid. Commands are never wrapped."""
    rows = [("check", "result", "time", "command")]
    rows += [(result.name, result.verdict, f"{result.seconds:.0f} s", result.command) for result in results]
    width = max(len(row[0]) for row in rows)
    lines = [f"{name:{width}}  {verdict:7}  {seconds:>6}  {command}" for name, verdict, seconds, command in rows]
    for result in results:
        if result.verdict is not Verdict.VALID and result.seconds:  # an interrupt needs no explanation
            reason = textwrap.shorten(result.reason, MAX_REASON_CHARS, placeholder=" ...")
            lines += ["", f"{result.name} is {result.verdict}: {reason}", f"  repeat: {result.command}"]
    return lines
