"""Selects the tests that a change can reach, says which they are, and runs pytest on them."""

import argparse
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest
from grimp.exceptions import SourceSyntaxError

from telegraft.dev.changed_tests.changes import GitError, changes_in, files_in
from telegraft.dev.changed_tests.dependencies import Dependencies

MAX_LISTED = 20

BLIND_SPOT = (
    "The selection misses tests that reach a change only through a subprocess, such as a real node or a command,\n"
    "or by reading its source. `.ci/run` runs them all."
)


def main(arguments: list[str]) -> int:
    """Run the tests of the checkout in the current folder, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m telegraft.dev.changed_tests", description=__doc__)
    parser.add_argument("--base", default="", help="the revision to compare with; default: the upstream branch")
    parser.add_argument("pytest_options", nargs="*", help="options for pytest, after --")
    options = parser.parse_args(arguments)

    try:
        tests = select(Path.cwd(), options.base)
    except GitError as error:
        print(f"FAILED: the changed files are unknown: {error}")
        return pytest.ExitCode.USAGE_ERROR
    except SourceSyntaxError as error:
        print(f"FAILED: {error}")
        return pytest.ExitCode.TESTS_FAILED
    return run(tests, options.pytest_options) if tests else pytest.ExitCode.OK


def select(root: Path, base: str) -> list[str]:
    """Return the test files to run, and print how they were chosen."""
    changes = changes_in(root, base)
    if not changes.files:
        print(f"NOT RUN: no file has changed since {changes.base}. To test earlier commits, pass BASE=REVISION.")
        return []

    files = files_in(root)
    graph = Dependencies(root, files, deleted=changes.files - files)
    reached = {file: graph.tests_reaching([file]) for file in changes.files}
    _print_counts(f"Changed since {changes.base}", {file: len(tests) for file, tests in reached.items()})

    tests = graph.tests_reaching(changes.files)
    if not tests:
        print(f"{BLIND_SPOT}\nNOT RUN: no test file was selected.")
        return []

    folders = Counter(f"{Path(test).parent}/" for test in tests)
    _print_counts(f"Selected {len(tests)} of {len(graph.tests)} test files", folders)
    return tests


def _print_counts(heading: str, counts: dict[str, int]) -> None:
    """Print paths with their numbers of test files. Those with none come first, because they stay untested."""
    rows = sorted(counts.items(), key=lambda row: (row[1] > 0, -row[1], row[0]))
    print(f"{heading}:")
    for path, count in rows[:MAX_LISTED]:
        print(f"  {path}: {count or 'no'} test {'file' if count == 1 else 'files'}")
    if len(rows) > MAX_LISTED:
        print(f"  and {len(rows) - MAX_LISTED} more")


def run(tests: list[str], pytest_options: list[str]) -> int:
    """Run pytest on these files, and end with the result."""
    sys.stdout.flush()
    with subprocess.Popen([sys.executable, "-P", "-m", "pytest", *pytest_options, *tests]) as process:
        while process.returncode is None:
            with suppress(KeyboardInterrupt):  # pytest gets Ctrl-C too, and needs time to stop its nodes
                process.wait()
    status = process.returncode

    print(BLIND_SPOT)
    if status == pytest.ExitCode.NO_TESTS_COLLECTED:
        print("NOT RUN: the selected files have no quick or long test.")
        return pytest.ExitCode.OK
    print("FAILED: the selected tests did not pass." if status else "PASSED: the selected tests passed.")
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
