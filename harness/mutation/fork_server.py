"""Runs tests in forks of one process that has the libraries loaded: a program of its own, for copies of a project.

Theory of operation
-------------------
Importing pytest and the libraries takes longer than most tests. This process does it once, and imports nothing of the
project: a fork imports that, with the change in it. Requests and answers are lines of JSON on stdin and stdout.

A request names the test files, the tests of them to run (in this order; all if left out) and a limit of processor time.
A fork that fails, crashes or hangs has noticed the change. With ``marks`` all tests run, and the answer has the
processor time of each and the marks that it set (see ``harness.mutation.marks``). Processor time is the same on a busy
machine; the clock only ends a fork that waits forever.
"""

from __future__ import annotations

import gc
import importlib
import json
import os
import resource
import signal
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis.internal.entropy import deterministic_PRNG

PRELOADED = [
    "anyio.pytest_plugin",
    "hypothesis",
    "msgspec",
    "pydantic",
    "pytest_trio",
    "rich.console",
    "sqlite_utils",
    "starlette.applications",
    "structlog",
    "trio.testing",
    "typer",
]

POLL_S = 0.01
PATIENCE = 10
"""Seconds by the clock for each second of processor time that is allowed, before a fork counts as hung."""

TEST_LIMIT_S = 60
"""By the clock, for one test: it may wait for an event that the change prevents."""

MEMORY_BYTES = 8 << 30
"""Address space of one process: a loop that collects without end fails before it harms the machine."""


class Chosen:
    """Runs the tests with these names alone, in this order, and tells the first that fails."""

    def __init__(self, names: list[str] | None, report: dict[str, Any]) -> None:
        self._names, self._report = names, report

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        if self._names is not None:
            by_name = {item.nodeid: item for item in items}
            items[:] = [by_name[name] for name in self._names if name in by_name]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._report.setdefault("failed", report.nodeid)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self._report.setdefault("failed", f"{report.nodeid} cannot be imported")


class Marks:
    """Notes the marks and the processor time of each test that passes, until half of the limit is used.

    What is executed while the test files are imported counts for each of their tests.
    """

    def __init__(self, report: dict[str, Any], limit_s: float) -> None:
        self._tests = report["tests"] = {}
        self._enough_s = limit_s / 2
        self._marks = importlib.import_module("telegraft_marks").marks
        self._passed = True
        self._imported: set[int] = set()

    def pytest_collection_finish(self) -> None:
        self._imported = self._set_marks()

    def _set_marks(self) -> set[int]:
        return {number for number, mark in enumerate(bytes(self._marks)) if mark}

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Iterator[None]:
        self._marks[:] = bytes(len(self._marks))
        self._passed = True
        began = processor_s()
        result = yield
        ended = processor_s()
        if self._passed:
            self._tests[item.nodeid] = [round(ended - began, 3), sorted(self._imported | self._set_marks())]
        if ended > self._enough_s:
            item.session.shouldstop = "half of the time is used"
        return result

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._passed = self._passed and report.passed


def processor_s() -> float:
    """The processor time of this process and of its children that have ended."""
    return time.process_time() + sum(os.times()[2:4])


def run_tests(request: dict[str, Any], answer: Path) -> int:
    """In the fork: exit status 0 if all tests passed."""
    report: dict[str, Any] = {}
    plugins: list[object] = [Chosen(request.get("tests"), report)]
    options = ["-q", "-m", "not slow", "-p", "no:cacheprovider", "-p", "no:xdist"]
    options += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]
    if request.get("marks"):
        plugins.append(Marks(report, request["limit_s"]))
    else:
        options += ["-x", "-o", f"faulthandler_timeout={TEST_LIMIT_S}", "-o", "faulthandler_exit_on_timeout=true"]
    status = int(pytest.main([*options, *request["files"]], plugins=plugins))
    answer.write_text(json.dumps(report), encoding="utf-8")
    return status


def in_fork(request: dict[str, Any], folder: Path) -> dict[str, Any]:
    """Carry out one request; ``folder`` takes the output and the temporary files."""
    answer = folder / "answer.json"
    answer.unlink(missing_ok=True)
    child = os.fork()
    if child == 0:
        status = 1
        try:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.signal(signal.SIGINT, signal.default_int_handler)
            os.setsid()
            output = os.open(folder / "output.txt", os.O_CREAT | os.O_TRUNC | os.O_WRONLY)
            os.dup2(output, 1)
            os.dup2(output, 2)
            resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
            resource.setrlimit(resource.RLIMIT_CPU, (request["limit_s"], request["limit_s"] + 1))
            status = run_tests(request, answer)
        except BaseException:
            traceback.print_exc()
        finally:
            sys.stdout.flush()
            os._exit(status)
    until = time.monotonic() + PATIENCE * request["limit_s"]
    done = status = 0
    try:
        while not done and time.monotonic() < until:
            time.sleep(POLL_S)
            done, status = os.waitpid(child, os.WNOHANG)
    finally:  # also when this process is told to stop
        with suppress(ProcessLookupError):
            os.killpg(child, signal.SIGKILL)
        if not done:
            os.waitpid(child, 0)
    if not done:
        return {"status": "hung"}
    report = json.loads(answer.read_text(encoding="utf-8")) if answer.exists() else {}
    return {"status": os.waitstatus_to_exitcode(status), **report}


def main() -> None:
    folder = Path(sys.argv[1])
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(0))
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the command, too, which then ends this process
    for module in PRELOADED:
        try:
            importlib.import_module(module)
        except ImportError:
            continue  # a project that does without it
    with deterministic_PRNG():  # Hypothesis cannot register its generator after gc.freeze() on Python 3.14
        pass
    gc.freeze()  # pytest collects garbage several times, in each fork
    with suppress(BrokenPipeError):  # the command was killed
        for line in sys.stdin:
            print(json.dumps(in_fork(json.loads(line), folder)), flush=True)


if __name__ == "__main__":
    main()
