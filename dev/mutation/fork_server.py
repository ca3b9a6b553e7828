"""Runs pytest in forks of a process that has the libraries preloaded. A standalone script for project copies.

Importing pytest and the libraries takes longer than most tests, so this process does it once. It imports nothing from
the project; each fork does, and so sees the current mutant. Requests and responses are JSON lines on stdin and stdout.

A request gives the test files, the tests to run in order (default: all) and a CPU time limit. A fork that fails,
crashes or hangs has killed the mutant. With ``marks``, all tests run and the response has each test's CPU time and
coverage marks (see ``telegraft.dev.mutation.coverage``). Limits use CPU time, which does not depend on machine
load; the wall clock only stops a fork that blocks forever.
"""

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
from hypothesis import Phase, settings
from hypothesis.internal.entropy import deterministic_PRNG

PRELOADED = [
    "anyio.pytest_plugin",
    "hypothesis",
    "msgspec",
    "pydantic",
    "pytest_trio",
    "rich.console",
    "sqlite_utils",
    "structlog",
    "trio.testing",
    "typer",
]

POLL_S = 0.01
WALL_CLOCK_FACTOR = 10
"""Wall-clock seconds allowed per second of the CPU limit before a fork counts as hung."""

TEST_LIMIT_S = 60
"""Wall-clock limit for one test, which may be waiting for an event that the mutant prevents."""

MEMORY_BYTES = 8 << 30
"""Address space limit of a fork, so that a runaway loop fails before it exhausts the machine."""


class SelectedTests:
    """Pytest plugin that runs only the named tests, in order, and records the first failure."""

    def __init__(self, names: list[str] | None, report: dict[str, Any]) -> None:
        self._names = names
        self._report = report

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self) -> None:
        # Any failing example kills a mutant, and shrinking one can take minutes.
        phases = (Phase.explicit, Phase.generate)
        settings.register_profile("mutation", settings(), phases=phases, report_multiple_bugs=False)
        settings.load_profile("mutation")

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


class MarkRecorder:
    """Pytest plugin that records each passing test's coverage and CPU time, until half of ``limit_s`` is used up.

    Code that runs while the test files are imported counts as covered by each of their tests.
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
        began = cpu_time_s()
        result = yield
        ended = cpu_time_s()
        if self._passed:
            self._tests[item.nodeid] = [round(ended - began, 3), sorted(self._imported | self._set_marks())]
        if ended > self._enough_s:
            item.session.shouldstop = "half of the time is used"
        return result

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._passed = self._passed and report.passed


def cpu_time_s() -> float:
    """Return the CPU time of this process and its terminated children."""
    return time.process_time() + sum(os.times()[2:4])


def run_tests(request: dict[str, Any], answer: Path) -> int:
    """Run the requested tests in this process, write the report to ``answer``, and return pytest's exit code."""
    report: dict[str, Any] = {}
    plugins: list[object] = [SelectedTests(request.get("tests"), report)]
    options = ["-q", "-m", "not external", "-p", "no:cacheprovider", "-p", "no:xdist"]
    options += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]
    if request.get("marks"):
        plugins.append(MarkRecorder(report, request["limit_s"]))
    else:
        options += ["-x", "-o", f"faulthandler_timeout={TEST_LIMIT_S}", "-o", "faulthandler_exit_on_timeout=true"]
    status = int(pytest.main([*options, *request["files"]], plugins=plugins))
    answer.write_text(json.dumps(report), encoding="utf-8")
    return status


def in_fork(request: dict[str, Any], folder: Path) -> dict[str, Any]:
    """Execute one request in a fork and return the response. Output and temporary files go to ``folder``."""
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
            os._exit(status)  # the child must never return into the server's loop

    until = time.monotonic() + WALL_CLOCK_FACTOR * request["limit_s"]
    done = status = 0
    try:
        while not done and time.monotonic() < until:
            time.sleep(POLL_S)
            done, status = os.waitpid(child, os.WNOHANG)
    finally:  # also on SIGTERM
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
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent receives Ctrl-C too, and then terminates this process
    for module in PRELOADED:
        with suppress(ImportError):  # the project under test does not use it
            importlib.import_module(module)
    with deterministic_PRNG():  # Hypothesis cannot register its generator after gc.freeze()
        pass
    gc.freeze()  # pytest collects garbage several times, in each fork
    with suppress(BrokenPipeError):  # the command was killed
        for line in sys.stdin:
            print(json.dumps(in_fork(json.loads(line), folder)), flush=True)


if __name__ == "__main__":
    main()
