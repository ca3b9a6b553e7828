"""Samples mutants by seed, and runs the tests that execute each of them.

Each folder contributes the same number of mutants, so that all kill rates are equally precise. Mutants are ranked by a
digest of the seed and their id, so editing one function does not change the rest of a seed's sample. Mutants that
cannot change behavior are listed in ``equivalent.txt`` and never sampled.

A mutant is killed if a test fails or hangs. Each worker has its own copy of the project.
"""

import hashlib
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import trio

from telegraft.dev.mutation.coverage import Coverage, Sources, folder_distance
from telegraft.dev.mutation.mutants import Mutant, mutants_of
from telegraft.dev.mutation.project_copy import ProjectCopy

EQUIVALENT = Path(__file__).with_name("equivalent.txt")
TEST_BUDGET_S = 30.0
"""CPU time budget for the tests of one mutant, as measured on the original code."""

STARTUP_S = 20
"""Extra CPU time for importing the project, collecting tests, and tests that run longer than measured."""

COVERAGE_SHARE = 0.5
"""The fraction of the time budget spent measuring coverage. Test files that are not reached by then go unused."""


class BaselineFailed(Exception):
    """A check fails without a mutant."""


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of testing one mutant."""

    folder: str
    mutant: Mutant
    killed_by: str | None  # the failing test, or the exit status of the tests; None if the mutant survived
    note: str = ""  # what executed a survivor


def sources_of(root: Path, path: str) -> list[str]:
    """Return the Python files under a path, without tests."""
    files = [root / path] if path.endswith(".py") else sorted((root / path).rglob("*.py"))
    relative = [file.relative_to(root) for file in files]
    return [file.as_posix() for file in relative if "tests" not in file.parts and not file.name.startswith("test_")]


def equivalents() -> set[str]:
    """Return the ids of the mutants that are known not to change behavior."""
    lines = EQUIVALENT.read_text(encoding="utf-8").splitlines()
    return {line.split()[0] for line in lines if line and not line.startswith("#")}


def all_mutants(root: Path, path: str) -> list[Mutant]:
    """Return every mutant of the sources under a path, including equivalent ones."""
    return [mutant for file in sources_of(root, path) for mutant in mutants_of(file, (root / file).read_bytes())]


def draw(root: Path, paths: Sequence[str], seed: int, count: int) -> list[tuple[str, Mutant]]:
    """Sample an equal number of mutants from each path, interleaved so that a run cut short still covers all paths."""
    left_out = equivalents()
    drawn = []
    for position, path in enumerate(paths):
        changes = [mutant for mutant in all_mutants(root, path) if mutant.id not in left_out]
        changes.sort(key=lambda mutant: hashlib.sha256(f"{seed} {mutant.id}".encode()).digest())
        share = count // len(paths) + (position < count % len(paths))
        drawn += [(rank, position, path, mutant) for rank, mutant in enumerate(changes[:share])]
    return [(path, mutant) for _, _, path, mutant in sorted(drawn, key=lambda row: row[:2])]


def _test_files(root: Path, packages: Sequence[str], mutated: set[str]) -> list[str]:
    """Return the packages' test files, those nearest to a mutated path first."""
    files = []
    for package in packages:
        files += [file.relative_to(root).as_posix() for file in sorted((root / package).rglob("test_*.py"))]
    return sorted(files, key=lambda file: min(folder_distance(file, path) for path in mutated))


async def run_mutants(root: Path, drawn: Sequence[tuple[str, Mutant]], minutes: float, workers: int) -> list[Trial]:
    """Test the mutants in order until the time budget is used up, printing the progress to stderr."""
    began = time.monotonic()
    packages = sorted({mutant.path.split("/")[0] for _, mutant in drawn})
    nearest = _test_files(root, packages, {path for path, _ in drawn})
    coverage = Coverage(Sources(root, [path for package in packages for path in sources_of(root, package)]))
    trials: list[Trial] = []
    to_measure = iter(nearest)
    to_try = iter(drawn)

    def report(text: str) -> None:
        print(f"{time.monotonic() - began:5.0f} s  {text}", file=sys.stderr, flush=True)

    async def measure(copy: ProjectCopy) -> None:
        coverage.sources.mark(copy)
        for test_file in to_measure:
            if time.monotonic() < began + COVERAGE_SHARE * minutes * 60:
                await coverage.measure(copy, test_file)
        coverage.sources.restore(copy)

    async def work(copy: ProjectCopy) -> None:
        for path, mutant in to_try:
            if time.monotonic() < began + minutes * 60:
                trials.append(await _run_mutant(copy, path, mutant, coverage))
                report(f"{mutant.id}  {trials[-1].killed_by or 'SURVIVED'}")

    with tempfile.TemporaryDirectory(prefix="mutation-", ignore_cleanup_errors=True) as folder:
        copies = [ProjectCopy(root, Path(folder) / str(number)) for number in range(workers)]
        try:
            async with trio.open_nursery() as nursery:
                for copy in copies:
                    nursery.start_soon(measure, copy)
            report(f"{len(coverage.seconds)} tests in {len(nearest)} files measured")
            async with trio.open_nursery() as nursery:
                for copy in copies:
                    nursery.start_soon(work, copy)
        finally:
            for copy in copies:
                await copy.close()
    return trials


async def _run_mutant(copy: ProjectCopy, folder: str, mutant: Mutant, coverage: Coverage) -> Trial:
    """Test a mutant and return the result. Two test files run ahead of the rest, as they detect most mutants."""
    by_file = coverage.tests_for(mutant, TEST_BUDGET_S)
    copy.write(mutant.path, mutant.applied())
    try:
        for files in (by_file[:2], by_file[2:]):
            names = [name for group in files for name in group]
            if names:
                limit_s = STARTUP_S + 4 * sum(coverage.seconds[name] for name in names)
                request = {"files": [group[0].partition("::")[0] for group in files], "tests": names}
                answer = await copy.run_tests(request | {"limit_s": int(limit_s)})
                if answer["status"] != 0:
                    killed_by = answer.get("failed", f"the tests exited with status {answer['status']}")
                    return Trial(folder, mutant, killed_by)
        tests = sum(map(len, by_file))
        return Trial(folder, mutant, None, f"{tests} tests execute it" if tests else "no test executes it")
    finally:
        copy.write(mutant.path, mutant.source)
