"""Adds up the results of a campaign's seeds, and decides the verdict.

A failure makes a campaign ``invalid``. It is ``valid`` only if every seed has a result. A simulation's results arrive
in seed order, so its summary does not depend on how many processes or machines ran them.
"""

import json
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from linearizability.shared_output.formatting import plural
from linearizability.verdict import Verdict
from telegraft.harness.campaign.processes import NoResult, Results, RunnerError
from telegraft.harness.message import Message, Text, as_message, beginning_with, joined, prefixed, suffixed
from telegraft.harness.saved_runs import upgrade
from telegraft.harness.saved_runs.relocation import Relocation
from telegraft.harness.saved_runs.run_folder import NotARunFolder, RunFolder

MAX_FAILURES_PER_PROPERTY = 100
"""Further failures are only counted. The bound is per property, so that a common failure cannot hide a rare one."""

FIX_AND_RUN_AGAIN = "fix what is named above, and run again"

NO_COMPLETE_RUN = "no run was completed in time; use more --minutes, or a shorter --duration"

MAX_WITHOUT_RESULT = 20
"""A campaign gives up after this many seeds without a result."""


def seed_name(seed: int, variant: int) -> str:
    """Return what follows the word "seed" in a message."""
    return f"{seed} (variant {variant})" if variant else str(seed)


class FailedSeed(msgspec.Struct, frozen=True):
    """A seed that violated a property. ``folder`` holds its files, and the command ``replay`` repeats it."""

    seed: int
    property: str
    detail: str
    traceback: str
    digest: str
    folder: str
    replay: str
    variant: int = 0
    """Not 0 if a guided campaign changed the plan of the seed."""


class SeedWithoutResult(msgspec.Struct, frozen=True):
    seed: int
    reason: str
    replay: str
    traceback: str = ""
    """Of a check that failed."""
    like: int | None = None
    """In a campaign of real runs, the first seed that is unknown for the same cause, which may be this one."""


class BaseSummary(msgspec.Struct, kw_only=True):
    """The result of a campaign: the content of verdict.json, which ``--json`` also prints.

    Only simulations have simulated time, events and digests.
    """

    verdict: Verdict = Verdict.UNKNOWN
    reason: str = "the campaign did not finish"
    reason_summary: str = ""
    """The beginning of ``reason`` that the headline shows, or empty for its first line."""
    first_seed: int
    seeds: int = 0
    """How many seeds ran; consecutive ones, unless a campaign of real runs ended early."""
    bug: str = ""
    state_machine: str = ""
    failures: list[FailedSeed] = []
    failures_by_property: dict[str, int] = msgspec.field(default_factory=Counter)
    """Counts all failures, including those that ``failures`` omits."""
    without_result: list[SeedWithoutResult] = []
    interrupted: bool = False
    faults: int = 0
    faults_by_kind: dict[str, int] = msgspec.field(default_factory=Counter)
    operations: int = 0
    simulated_s: float = 0.0
    cpu_s: float = 0.0
    duration_s: float = 0.0
    coverage: dict[str, int] = {}
    """How often each required event occurred."""
    other_events: dict[str, int] = msgspec.field(default_factory=Counter)
    """How often each event occurred that is counted but not required."""
    digest: str = ""
    """Covers the digests of all seeds, in order."""
    run_dir: str = ""
    replay: str = ""
    """The command that runs the same seeds again."""
    counterexample: Any = None
    """The first failure, shrunk unless that was turned off."""

    @property
    def failed(self) -> int:
        return sum(self.failures_by_property.values())

    @property
    def passed(self) -> int:
        return self.seeds - self.failed - len(self.without_result)

    def headline(self) -> list[str]:
        """Return the verdict in one sentence, followed by its explanation if it needs one."""
        if self.verdict is Verdict.VALID:
            return [self._describe_passed()]
        reason = beginning_with(self.reason_summary, self.reason)
        return list(filter(None, [reason.summary, reason.details]))

    def decide(self, verdict: Verdict, reason: Text) -> None:
        """Set the verdict and its reason."""
        message = as_message(reason)
        self.verdict = verdict
        self.reason = str(message)
        self.reason_summary = message.summary if message.details else ""

    def _describe_passed(self) -> str:
        has_faults = self.faults_tested or self.has_crash_images
        faults = f"under {self.describe_survived()}" if has_faults else "without faults"
        return f"{plural(self.passed, 'seed')} passed, with {plural(self.operations, 'operation')} {faults}"

    def move(self, relocation: Relocation) -> None:
        """Point the commands at the place where the folder is now. A subclass does so for those of its own keys."""
        moved = relocation.command
        for lost in self.without_result[:1]:
            self.reason = self.reason.replace(lost.replay, moved(lost.replay))
        self.replay = moved(self.replay)
        self.failures = [replace(failure, replay=moved(failure.replay)) for failure in self.failures]

    def remedy(self) -> str:
        """Return the next step after an unknown verdict."""
        return "run it again" if self.interrupted else FIX_AND_RUN_AGAIN

    def statement(self) -> str:
        """Return the verdict's reason for the banner of the report."""
        return self.reason

    @property
    def faults_tested(self) -> int:
        """The faults that a valid campaign has survived."""
        return self.faults

    @property
    def has_crash_images(self) -> bool:
        """Whether places were checked, in which case the number of faults means nothing."""
        return False

    def describe_survived(self) -> str:
        return plural(self.faults_tested, "fault")

    def describe_faults(self, started: str) -> str:
        """Add to the text for the number of ``faults`` how many of them do not count."""
        return started

    def count_work(self, faults: Mapping[str, int], operations: int, cpu_s: float) -> None:
        self.faults += sum(faults.values())
        self.operations += operations
        self.cpu_s += cpu_s
        for kind, count in faults.items():
            self.faults_by_kind[kind] += count

    def count_failure(self, name: str) -> bool:
        """Count a violation of the property ``name``. Return whether ``failures`` has room for it."""
        self.failures_by_property[name] += 1
        return self.failures_by_property[name] <= MAX_FAILURES_PER_PROPERTY


def load_summary[S: BaseSummary](folder: Path, kind: type[S]) -> S:
    """Load a campaign's verdict.json. Raises ``NotARunFolder``."""
    file = RunFolder(folder, folder).verdict
    try:
        return msgspec.convert(upgrade.campaign(json.loads(file.read_bytes())), kind, str_keys=True)
    except FileNotFoundError:
        raise NotARunFolder(f"{folder} has no {file.name}; `telegraft harness replay` of a plan writes one") from None
    except (OSError, ValueError, RecursionError) as error:
        raise NotARunFolder(f"{file} cannot be read: {error}") from None


def run_seeds[P, R](
    summary: BaseSummary,
    results: Results[P, R],
    add: Callable[[P, R | NoResult], bool | None],
    folder: RunFolder,
    *,
    keep_going: bool,
    messages: Mapping[int, Message] | None = None,
) -> None:
    """Pass each result to ``add``, which returns True to end the campaign early, as Ctrl-C does. Set the verdict.

    ``add`` may enter in ``messages`` why a seed has failed or has no result, so that the headline knows the parts.
    """
    folder.write_json(folder.verdict, summary)  # stays if this process is killed
    started = time.monotonic()
    problem: Text = ""
    try:
        with closing(results):
            for plan, result in results:
                summary.seeds += 1
                is_enough = add(plan, result) or len(summary.without_result) >= MAX_WITHOUT_RESULT
                if is_enough or (summary.failures and not keep_going):
                    break
    except KeyboardInterrupt:
        summary.interrupted = True
        problem = f"the campaign was interrupted after {plural(summary.seeds, 'seed')}"
    except RunnerError as error:
        problem = as_message(error)

    summary.duration_s = time.monotonic() - started
    summary.decide(*_decide(summary, problem, messages or {}))


def _decide(summary: BaseSummary, problem: Text, messages: Mapping[int, Message]) -> tuple[Verdict, Text]:
    """Return the verdict and its reason. ``problem`` says why the campaign ended early, if it did."""
    seeds = plural(summary.seeds, "seed")
    if summary.failures:
        first = summary.failures[0]
        name = seed_name(first.seed, first.variant)
        failed = summary.failed
        others = f" ({failed:,} of {seeds} failed)" if failed > 1 else ""
        detail = suffixed(messages.get(first.seed, first.detail), others)
        return Verdict.INVALID, prefixed(f"seed {name} failed ({first.property}): ", detail)
    if problem:
        return Verdict.UNKNOWN, problem
    if lost := summary.without_result:
        others = f", nor {plural(len(lost) - 1, 'other seed')}" if len(lost) > 1 else ""
        cause = prefixed(f"no result for seed {lost[0].seed}{others}: ", messages.get(lost[0].seed, lost[0].reason))
        return Verdict.UNKNOWN, joined(cause, f"Try: {lost[0].replay}")
    if summary.seeds and not summary.passed:
        return Verdict.UNKNOWN, NO_COMPLETE_RUN
    return Verdict.VALID, f"{plural(summary.passed, 'seed')} passed"
