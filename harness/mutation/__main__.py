"""``python -m harness.mutation``: do the tests notice random changes of the sources?

Exit codes: 0 all drawn changes were tried, 1 a folder is below the floor, 2 usage, 3 the time was up before.
"""

from __future__ import annotations

import argparse
import difflib
import math
import os
import random
import sys
from collections.abc import Sequence
from pathlib import Path

import trio

from harness.mutation.changes import Change
from harness.mutation.run import Trial, all_changes, draw, try_all
from impl.runtime.output import crash_guard
from impl.runtime.shutdown import ended_in_order

FOLDERS = ("impl/raft", "impl/node", "impl/storage", "impl/http", "linearizability")
DEVIATIONS = 3.0
"""A rate is below the floor when chance alone would not bring it there: one run in a thousand."""


@crash_guard()
def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m harness.mutation", description="Do the tests notice random changes?"
    )
    parser.add_argument("paths", nargs="*", default=FOLDERS, metavar="PATH", help=f"default: {' '.join(FOLDERS)}")
    parser.add_argument("--seed", type=int, help="chooses the changes; drawn and printed if left out")
    parser.add_argument("--changes", type=int, default=300, help="how many, the same number in each PATH")
    parser.add_argument("--minutes", type=float, default=30, help="no further change is tried after this time")
    parser.add_argument("--workers", type=int, default=min(2, os.cpu_count() or 1), help="tried at once")
    parser.add_argument("--floor", type=int, default=0, metavar="PERCENT", help="fail if a PATH is certainly below it")
    parser.add_argument("--only", nargs="+", metavar="ID", help="these changes alone")
    options = parser.parse_args(words)
    root, paths = Path.cwd(), [path.rstrip("/") for path in options.paths]
    if missing := [path for path in paths if not (root / path).exists()]:
        parser.error(f"{missing[0]} does not exist; name folders or files relative to the root of the project")
    if options.only:
        drawn = [(path, change) for path in paths for change in all_changes(root, path) if change.id in options.only]
    else:
        seed = random.SystemRandom().randrange(1_000_000) if options.seed is None else options.seed
        print(f"--seed {seed} --changes {options.changes} {' '.join(paths)}", flush=True)
        drawn = draw(root, paths, seed, options.changes)
    if not drawn:
        parser.error("there is nothing to change")
    with ended_in_order():
        trials = trio.run(try_all, root, drawn, options.minutes, options.workers, _say)
    for trial in trials:
        if trial.caught_by is None:
            print(survivor(trial))
    below = [
        path for path in paths if print_rate(path, [trial for trial in trials if trial.folder == path], options.floor)
    ]
    if len(trials) < len(drawn):
        print(f"the time was up: {len(trials)} of {len(drawn)} changes were tried")
    return 1 if below else 0 if len(trials) == len(drawn) else 3


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def print_rate(path: str, trials: Sequence[Trial], floor: int) -> bool:
    """Print the kill rate of one folder with its standard error; whether it is below the floor, and not by chance."""
    if not trials:
        print(f"{path}: no change was tried")
        return False
    caught = sum(trial.caught_by is not None for trial in trials)
    rate, by_chance = caught / len(trials), math.sqrt(floor * (100 - floor) / len(trials))
    error = math.sqrt(rate * (1 - rate) / len(trials))
    print(f"{path}: {caught} of {len(trials)} changes caught, {rate:.0%} (standard error {error:.0%})")
    if rate * 100 >= floor - DEVIATIONS * by_chance:
        return False
    print(f"{path}: below the floor of {floor} %")
    return True


def survivor(trial: Trial) -> str:
    """A change that no test noticed, as a diff, and how to try it again."""
    change = trial.change
    noticed = f"{trial.tests} tests execute it" if trial.tests else "no test executes it"
    return (
        f"\n{change.path}:{change.line} in {change.where or 'the module'}: {noticed}\n{diff(change)}"
        f"again: python -m harness.mutation --only {change.id} {change.path}"
    )


def diff(change: Change) -> str:
    """The changed lines with one line around them."""
    old, new = (text.decode().splitlines(keepends=True) for text in (change.source, change.applied()))
    return "".join(list(difflib.unified_diff(old, new, n=1))[3:])


if __name__ == "__main__":
    sys.exit(main())
