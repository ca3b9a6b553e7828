"""Runs the steps of a workload on many small networks at once.

A *testbed* is a simulated network of its own, with the production code under test and its counterparts. It plays a few
steps of a suite in random order, so each meets the state that the others have left. Steps wait out timeouts of many
seconds, which costs little because all testbeds share that time.
"""

from __future__ import annotations

import struct
import sys
import tempfile
import traceback
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from random import Random
from typing import Any, Generic, TypeVar

import trio

from harness.simulation.call_sites import CallSites
from harness.simulation.cluster.outcome import Event
from harness.simulation.runtime.network import LinkConditions, Network, Socket
from harness.simulation.runtime.scheduler import CURRENT_PROCESS, Process
from harness.simulation.workloads.workload import Workload
from impl.runtime.output import leaf_exceptions

T = TypeVar("T")

PROMPT_S = 0.08
"""The time for anything that waits for no timer: dozens of round trips."""

SHOWN_EVENTS = 10


class InjectedFailure(Exception):
    """Raised on purpose by a callback of the code under test."""


def host_of(number: int) -> str:
    return f"127.0.4.{number}"


class Program(Process):
    """A process on a testbed. It may log no exception but an ``InjectedFailure``."""

    def __init__(self, bed: Bed, host: str) -> None:
        super().__init__(bed.clock, host)
        self.network = bed.network
        self.on_log = self._note_line
        self.errors: list[BaseException] = []
        """What its main task has raised."""
        self._bed = bed
        self._lines: list[dict[str, Any]] = []
        bed.programs.append(self)

    def _note_line(self, _level: str, fields: dict[str, Any]) -> None:
        self._lines.append(fields)
        details = ", ".join(f"{name}: {value}" for name, value in fields.items() if name not in ("event", "exc_info"))
        self._bed.note(f"{self.host} logs: {fields['event']} ({details})")

        error = sys.exception()
        if fields.get("exc_info") and error is not None:
            for cause in leaf_exceptions(error):
                if not isinstance(cause, InjectedFailure):
                    self._bed.fail("exception", f"{fields['event']}: {cause!r}", traceback.format_exc())

    def take_lines(self) -> list[dict[str, Any]]:
        """Return the fields of the lines that it has logged since the last call."""
        lines = self._lines
        self._lines = []
        return lines

    def start(self, main: Callable[[], Awaitable[object]]) -> None:
        self._bed.nursery.start_soon(self._run, main)

    async def _run(self, main: Callable[[], Awaitable[object]]) -> None:
        try:
            with self.entered(), self.cancel_scope:
                await main()
        except* Exception as raised:
            if not self.has_ended:
                self.errors += leaf_exceptions(raised)

    def take_errors(self) -> list[BaseException]:
        """Return the errors that have ended it. Any that is not taken fails the step."""
        errors = self.errors
        self.errors = []
        return errors

    def kill(self) -> None:
        self._bed.network.close_all(self)
        self.end()


class Bed:
    """One testbed."""

    nursery: trio.Nursery

    def __init__(self, workload: Workload, random: Random, window_bytes: int) -> None:
        self.random = random
        self.clock = workload.cluster.clock
        self.window_bytes = window_bytes
        self.programs: list[Program] = []
        self.call_sites = CallSites()

        conditions = LinkConditions(window_bytes=window_bytes, split_rate=random.choice((0.0, 0.3)))
        self.network = Network(self.clock, random.getrandbits(64), conditions)
        self.network.draw_error = self.call_sites.draw
        self.network.on_send.append(self._digest)

        self._journal = workload.journal
        self._parent_folder = workload.cluster.folder
        self._events: deque[Event] = deque(maxlen=SHOWN_EVENTS)

    def _digest(self, _: Socket, data: bytes) -> None:
        self._journal.digest.update(struct.pack("dI", self.clock.now, len(data)))

    @cached_property
    def folder(self) -> Path:
        """A folder for real files, such as those that OpenSSL reads."""
        return Path(tempfile.mkdtemp(dir=self._parent_folder))

    def _repeatable(self, text: str) -> str:
        return text.replace(f"{self.folder}/", "") if str(self._parent_folder) in text else text

    def note(self, text: str) -> None:
        """Record an event, which is shown if this testbed fails soon afterwards."""
        self._events.append(Event(self.clock.now, "node", self._repeatable(text)))

    def cover(self, event: str) -> None:
        self._journal.coverage[event] += 1

    def fail(self, name: str, detail: str, trace: str = "") -> None:
        self._journal.fail(name, self._repeatable(detail), tuple(self._events), trace)

    def require(self, condition: object, name: str, detail: str) -> None:
        if not condition:
            self.fail(name, detail)

    def expect(self, name: str, subject: str, actual: object, expected: object) -> None:
        if actual != expected:
            self.fail(name, f"{subject}: expected {str(expected)[:300]}, but found {str(actual)[:300]}")

    @contextmanager
    def failing(self, call: str, error: str) -> Iterator[None]:
        """Make every socket call of this name fail in the code under test, during the block."""

        def draw_error(name: str, _: Sequence[str]) -> str:
            return error if name == call and isinstance(CURRENT_PROCESS.get(), Program) else ""

        self.network.draw_error = draw_error
        try:
            yield
        finally:
            self.network.draw_error = self.call_sites.draw

    def around(self, timeout_s: float, *, is_longer: bool) -> float:
        """Return a time that is a little shorter or longer than a timeout."""
        return timeout_s * (self.random.uniform(1.1, 1.3) if is_longer else self.random.uniform(0.7, 0.9))


@dataclass(frozen=True)
class Suite(Generic[T]):
    """The steps for one kind of testbed. ``set_up`` creates their subject, and ``check`` follows each of them."""

    set_up: Callable[[Bed], Awaitable[T]]
    steps: Sequence[Callable[[T], Awaitable[None]]]
    check: Callable[[T], Awaitable[None]]
    steps_per_bed: int
    windows_bytes: Sequence[int] = (64 * 1024,)


def round_steps(suites: Sequence[Suite[Any]]) -> int:
    """Return the number of steps in which a workload plays each of its steps once."""
    return sum(len(suite.steps) for suite in suites)


def _batches(random: Random, suites: Sequence[Suite[Any]]) -> Iterator[tuple[Suite[Any], list[Any]]]:
    while True:
        for suite in suites:
            steps = random.sample(suite.steps, len(suite.steps))
            for first in range(0, len(steps), suite.steps_per_bed):
                yield suite, steps[first : first + suite.steps_per_bed]


async def play(suites: Sequence[Suite[Any]], workload: Workload) -> None:
    """Deal the workload's steps to as many testbeds as they need, and run those."""
    batches = _batches(workload.random, suites)
    remaining = workload.steps
    async with trio.open_nursery() as nursery:
        while remaining > 0:
            suite, steps = next(batches)
            random = Random(workload.random.getrandbits(64))
            bed = Bed(workload, random, random.choice(suite.windows_bytes))
            nursery.start_soon(_play_on, bed, suite, steps[:remaining])
            remaining -= len(steps)


async def _play_on(bed: Bed, suite: Suite[T], steps: Sequence[Callable[[T], Awaitable[None]]]) -> None:
    async with trio.open_nursery() as bed.nursery:
        try:
            subject = await suite.set_up(bed)
            for step in steps:
                await step(subject)
                for program in bed.programs:
                    bed.expect("unexpected-exit", f"the errors that end {program.host}", program.errors, [])
                await suite.check(subject)
        finally:
            for program in bed.programs:
                program.kill()
        bed.nursery.cancel_scope.cancel()
