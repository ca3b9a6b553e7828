"""Runs a check in a subprocess and derives its verdict.

Each check is a command that a user can run by hand. It is ``valid`` or ``invalid`` only if the command says so; a
crash, a timeout or a usage error makes it ``unknown``. The command's output is kept in a log file.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import trio

from impl.runtime.supervisor import exit_words
from linearizability.ci_report import CheckResult
from linearizability.verdict import Verdict

Record = dict[str, Any]
"""The object that a command prints with ``--json``."""

VERDICTS = {0: Verdict.VALID, 1: Verdict.INVALID, 3: Verdict.UNKNOWN}

PROGRAMS = {"telegraft": (sys.executable, "-P", "-m", "impl"), "python": (sys.executable, "-P")}
"""Checks run in this environment, whatever ``PATH`` and the working directory contain."""

TIMEOUT_S = 1800.0
STOP_TIMEOUT_S = 10.0
"""Time between SIGTERM and SIGKILL."""

DETAIL_LINES = 60
"""Reports quote this many lines from the end of the log of a check that is not valid."""


class Summary(NamedTuple):
    """The parsed JSON output of a check. ``details`` defaults to the end of the log. ``command`` reruns only the part
    that failed, and defaults to the whole check."""

    reason: str
    details: str = ""
    command: str = ""


@dataclass(frozen=True, slots=True)
class Check:
    """A named command line whose result is a verdict.

    With ``summarize``, the command is run with ``--json``. Without, the exit code alone is the verdict.
    """

    name: str
    command: str
    summarize: Callable[[Record], Summary] | None = None
    timeout_s: float = TIMEOUT_S


async def run_check(check: Check, folder: Path) -> CheckResult:
    """Run the check, with its log in ``folder``. Cancellation stops all of its processes."""
    program, *arguments = shlex.split(check.command)
    argv = [*PROGRAMS[program], *arguments, *(["--json"] if check.summarize else [])]
    log_path = folder / (re.sub(r"[^\w.]+", "-", check.name) + ".log")
    started = trio.current_time()
    verdict, summary = Verdict.UNKNOWN, Summary(f"timed out after {check.timeout_s:.0f} s")
    try:
        with log_path.open("wb") as log, tempfile.TemporaryFile() as output, trio.move_on_after(check.timeout_s):
            process = await trio.run_process(
                argv,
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
        verdict, summary, details = Verdict.UNKNOWN, Summary(f"could not run: {error}"), ""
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
    return Verdict.UNKNOWN, Summary(f"ended without a verdict ({exit_words(exit_code)}): {last_line}")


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
