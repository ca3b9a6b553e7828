"""Measures how often and how fast campaigns find known bugs, and checks that their controls are valid.

Campaigns use fresh seeds, so that no result depends on a lucky choice. A control runs as many seeds as the successful
campaigns needed in all: if it had the bug, it would show it about once for each of them. A control may set
that number instead. Otherwise, that of a search through all families is such a search too.
A control goes on even after a violation, which may have another cause than the bug.
A campaign or a control that is the same for several bugs runs only once.
"""

import os
import shlex
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from linearizability.shared_output.formatting import plural
from linearizability.verdict import ExitCode
from telegraft.harness.campaign.track_record.bug_catalog import Bug, Catalog, Control
from telegraft.harness.campaign.track_record.harness_process import NO_VERDICT, run_harness
from telegraft.harness.saved_runs.saved_verdict import read_verdict
from telegraft.harness.systems import registry
from telegraft.harness.verdict.hints import ProcessingStopped
from telegraft.harness.verdict.result_keys import CrashFinding

HEADER = "| bug | version | found | median time | misses | control | its verdict |\n|---|---|--:|--:|---|---|---|"

SEQUENTIAL = "with one client and no faults"
"""Marks a violation at the start of a run. It may be the expected one, but a broken set-up looks the same."""

"""The code of a hint, which ``anomalies`` may name. A hang and single lost jobs are both a ``lost-write``."""


class NotRun(Exception):
    """A bug's software is not installed, or the harness refuses its flags."""


class Setup(NamedTuple):
    """What a campaign tests."""

    software: str
    flags: tuple[str, ...]
    environment: frozenset[tuple[str, str]]

    @classmethod
    def of(cls, bug: Bug, changes: Control) -> Setup:
        flags = ("--system", bug.system, *shlex.split(bug.flags), *shlex.split(changes.flags))
        environment = bug.environment | changes.environment
        return cls(changes.software or bug.software, flags, frozenset(environment.items()))


@dataclass
class Result:
    """The campaigns for one bug, as their JSON verdicts."""

    bug: Bug
    version: str = ""
    hits: list[dict[str, Any]] = field(default_factory=list)
    misses: list[dict[str, Any]] = field(default_factory=list)
    control_version: str = ""
    control: dict[str, Any] | None = None
    problem: str = ""  # why some campaigns did not run

    @property
    def status(self) -> ExitCode:
        verdict = self.control["verdict"] if self.control else "valid"
        if verdict == "invalid":
            return ExitCode.INVALID
        is_found = len(self.hits) > len(self.misses)
        return ExitCode.VALID if is_found and verdict == "valid" and not self.problem else ExitCode.UNKNOWN

    def row(self) -> str:
        """Format a row of the Markdown table."""
        campaigns = len(self.hits) + len(self.misses)
        misses = [_describe_miss(record) for record in self.misses]
        if self.problem:
            misses.append(f"not run: {self.problem}")
        found = f"{len(self.hits)} of {campaigns}" if campaigns else ""
        if sequential := sum(map(_needed_only_one_client, self.hits)):
            found += f" ({sequential} {SEQUENTIAL})"
        cells = [
            f"[{self.bug.title}]({self.bug.report})" if self.bug.report else self.bug.title,
            self.version,
            found,
            f"{median(record['duration_s'] for record in self.hits):.0f} s" if self.hits else "",
            "; ".join(misses),
            self._describe_control(),
            self._describe_control_runs(self.control) if self.control else "",
        ]
        return "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"

    def _describe_control(self) -> str:
        control = self.bug.control
        if control is None:
            return "none"
        version = self.control_version if control.software else ""
        variables = [f"{name}={shlex.quote(value)}" for name, value in control.environment.items()]
        changes = " ".join([*variables, control.flags]).strip()
        return f"{version} `{changes}`" if changes else version

    def _describe_control_runs(self, record: dict[str, Any]) -> str:
        kept = [failure for failure in record["failures"] if failure["folder"]]
        others = Counter(failure["property"] for failure in kept if not self.bug.is_among(_anomalies(failure)))

        details = [f"{len(kept) - others.total() or 'none'} with this bug"] if kept else []
        details += [f"{count} with {anomaly} instead" for anomaly, count in others.items()]
        if removed := len(record["failures"]) - len(kept):  # a long campaign keeps only its first runs of each kind
            details.append(f"{removed} invalid but not examined")
        if unknown := len(record["without_result"]):
            details.append(f"{unknown} unknown")

        summary = f"{record['verdict']}, {plural(record['seeds'], 'seed')}"
        return f"{summary}: {', '.join(details)}" if details else summary


def _needed_only_one_client(record: dict[str, Any]) -> bool:
    example = record.get("counterexample") or {}
    return bool(example.get("control_failed"))


def _describe_miss(record: dict[str, Any]) -> str:
    if record["failures"]:
        how = f", {SEQUENTIAL}" if _needed_only_one_client(record) else ""
        return f"{record['failures'][0]['property']} instead{how}"
    unknown = f" ({len(record['without_result'])} unknown)" if record["without_result"] else ""
    return f"nothing in {plural(record['seeds'], 'seed')}{unknown}"


def _anomalies(failure: dict[str, Any]) -> set[str]:
    """Return all that an invalid run found. Its campaign names only one anomaly."""
    result = read_verdict(Path(failure["folder"]))
    crashes = result.crash_images.findings if result.crash_images else []

    # Without a time, processing never began, which suggests a broken set-up.
    hangs = [] if result.processing_stopped_s is None else [ProcessingStopped.code]
    return {*result.violations, *hangs, *map(_describe_crash, crashes)}


def _describe_crash(finding: CrashFinding) -> str:
    """The bugs of one store often have the same anomaly, and differ only in their state, place or error."""
    last_call = finding.calls[-1] if finding.calls else ""
    return f"{finding.state} {finding.anomaly} after {last_call}: {finding.reason}"


@dataclass
class TrackRecord:
    """Runs ``rounds`` campaigns of at most ``minutes`` for each bug. Other versions are in ``software``."""

    catalog: Catalog
    rounds: int
    minutes: float
    out: Path
    software: Path
    installs: bool = False
    _installed: set[str] = field(default_factory=set, init=False)
    _searches: dict[tuple[Setup, int], dict[str, Any]] = field(default_factory=dict, init=False)
    _controls: dict[tuple[Setup, int], dict[str, Any]] = field(default_factory=dict, init=False)

    def print_table(self, names: Sequence[str]) -> set[ExitCode]:
        """Measure these bugs, print a row for each, and return their exit codes."""
        print(HEADER, flush=True)
        statuses = set()
        for name in names:
            result = Result(self.catalog.bugs[name])
            try:
                self._measure(name, result)
            except NotRun as error:
                result.problem = str(error)
            print(result.row(), flush=True)
            statuses.add(result.status)
        return statuses

    def _measure(self, name: str, result: Result) -> None:
        bug = result.bug
        fixed = (bug.control and bug.control.software) or bug.software
        result.version = self._require(bug.software, bug.system)
        result.control_version = self._require(fixed, bug.system)
        if fixed != bug.software:  # a service in a TOML file reports no version, but the row must tell the two apart
            result.version = result.version or bug.software
            result.control_version = result.control_version or fixed

        setup = Setup.of(bug, Control())
        for number in range(self.rounds):
            if (setup, number) not in self._searches:
                self._searches[setup, number] = self._campaign(name, setup, ["--minutes", f"{self.minutes:g}"])
            record = self._searches[setup, number]
            is_hit = any(bug.is_among(_anomalies(failure)) for failure in record["failures"][:1])
            records = result.hits if is_hit else result.misses
            records.append(record)

        if bug.control:
            result.control = self._control(name, bug.control, result)

    def _control(self, name: str, control: Control, result: Result) -> dict[str, Any]:
        setup = Setup.of(result.bug, control)
        search = (result.hits or result.misses)[0]
        first = search["first_seed"]
        count = control.seeds or max(self.rounds, sum(record["seeds"] for record in result.hits))
        limit = ["--seeds", f"{first}..{first + count - 1}"]
        if search.get("families") and not control.seeds:  # --seeds would try only the default families
            count = 0
            limit = ["--minutes", f"{self.minutes:g}"]
        if (setup, count) not in self._controls:
            self._controls[setup, count] = self._campaign(f"{name}/control", setup, [*limit, "--keep-going"])
        return self._controls[setup, count]

    def _campaign(self, name: str, setup: Setup, limit: Sequence[str]) -> dict[str, Any]:
        flags = [*setup.flags, *limit, "--no-shrink", "--out", str(self.out / name)]
        with self._selected(setup.software):
            record = run_harness(flags, dict(setup.environment))
        if record["verdict"] == NO_VERDICT or "seeds" not in record:
            raise NotRun(record["reason"])

        ended = f"{record['verdict']} after {record['duration_s']:.0f} s and {plural(record['seeds'], 'seed')}"
        print(f"{name}: {ended}: {record['reason'].splitlines()[0]}", file=sys.stderr, flush=True)
        return record

    def _require(self, name: str, system: str) -> str:
        """Return the exact version of this software, after installing it if that is allowed. Raises ``NotRun``."""
        software = self.catalog.software[name]
        has_packages = software.conda or software.pip or software.npm
        if self.installs and has_packages and not software.version and name not in self._installed:
            self._install(name)  # without a version to compare, only the installer can tell what is missing
        try:
            return self._version(name, system)
        except NotRun as error:
            if not (self.installs and software.install_commands(self.software / name)):
                raise NotRun(f"{error}. For {name}, {software.advice}") from None
        self._install(name)
        return self._version(name, system)

    def _install(self, name: str) -> None:
        if problem := self.catalog.software[name].install(self.software / name):
            raise NotRun(f"{name}: {problem}")
        self._installed.add(name)

    def _version(self, name: str, system: str) -> str:
        software = self.catalog.software[name]
        if software.npm and not (self.software / name).is_dir():  # an adapter checks only that Node.js is there
            raise NotRun(f"{self.software / name} does not exist")
        try:
            with self._selected(name):
                found = registry.create(system).version()
        except registry.SystemUnusable as error:
            raise NotRun(str(error)) from None
        if not software.has_version(found):
            problem = f"the adapter finds version {found}" if found else "the adapter's `version` returns nothing"
            raise NotRun(f"{problem}, not {software.version}")
        return found

    @contextmanager
    def _selected(self, name: str) -> Iterator[None]:
        """Put this software where adapters look for their programs, and those for their libraries."""
        variables = self.catalog.software[name].variables(self.software / name)
        before = {variable: os.environ[variable] for variable in variables if variable in os.environ}
        os.environ.update(variables)
        try:
            yield
        finally:
            for variable in variables:
                del os.environ[variable]
            os.environ.update(before)
