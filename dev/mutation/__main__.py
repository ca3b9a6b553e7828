"""Command line of mutation testing: ``python -m telegraft.dev.mutation``.

A sample is noisy: 80% of 60 mutants means 80 ± 5%. Editing a function can change which of its mutants a seed selects.

Exit codes: 0 all mutants were tested, 1 a folder's kill rate is below the floor, 2 usage error, 3 out of time.
"""

import argparse
import difflib
import math
import os
import random
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

import trio

from linearizability.verdict import EXIT_CODES
from telegraft.dev.mutation.chat_check import check_mutants
from telegraft.dev.mutation.mutants import Mutant
from telegraft.dev.mutation.runner import BaselineFailed, Trial, all_mutants, draw, run_mutants
from telegraft.dev.mutation.simulation import simulate_mutants
from telegraft.impl.runtime.output import crash_guard
from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt

FOLDERS = ("impl/raft", "impl/node", "impl/storage", "impl/http", "impl/api", "linearizability")
MAX_SIMULATION_S = 3600
DEVIATIONS = 3.0
"""Standard deviations by which a kill rate must miss the floor to fail. Chance alone does this once in a thousand runs.
"""


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m telegraft.dev.mutation",
        description="Measure how many random changes to the sources the tests detect.",
    )
    parser.add_argument("paths", nargs="*", default=FOLDERS, metavar="PATH", help=f"default: {' '.join(FOLDERS)}")
    parser.add_argument("--seed", type=int, help="selects the mutants (default: random, printed)")
    parser.add_argument("--changes", type=int, default=300, help="the number of mutants, split evenly among the paths")
    parser.add_argument("--minutes", type=float, default=30, help="the time budget")
    parser.add_argument("--jobs", type=int, default=min(2, os.cpu_count() or 1), help="mutants to test in parallel")
    parser.add_argument("--floor", type=int, default=0, metavar="PERCENT", help="the minimum kill rate of each PATH")
    parser.add_argument("--only", nargs="+", metavar="ID", help="test only these mutants")

    checks = parser.add_mutually_exclusive_group()
    checks.add_argument("--chat", action="store_true", help="run `telegraft model chat` per mutant, and no tests")
    checks.add_argument(
        "--simulate", type=float, metavar="CPU_S", help="run the simulation for this long per mutant, and no tests"
    )
    return parser


@crash_guard()
def main(arguments: Sequence[str] | None = None) -> int:
    parser = _parser()
    options = parser.parse_args(arguments)
    root = Path.cwd()
    paths = [path.rstrip("/") for path in options.paths]
    if missing := [path for path in paths if not (root / path).exists()]:
        parser.error(f"{missing[0]} does not exist; give folders or files relative to the project root")
    if options.simulate is not None and not 1 <= options.simulate <= MAX_SIMULATION_S:
        parser.error(f"--simulate must be from 1 to {MAX_SIMULATION_S} seconds")

    if options.only:
        drawn = [(path, mutant) for path in paths for mutant in all_mutants(root, path) if mutant.id in options.only]
    else:
        seed = random.SystemRandom().randrange(1_000_000) if options.seed is None else options.seed
        print(f"--seed {seed} --changes {options.changes} {shlex.join(paths)}", flush=True)
        drawn = draw(root, paths, seed, options.changes)
    if not drawn:
        parser.error("no mutants match the given paths and ids")

    try:
        with sigterm_as_interrupt():
            trials = trio.run(_test_mutants, options, root, drawn)
    except BaselineFailed as error:
        check = "the chat check" if options.chat else "the simulation"
        parser.error(f"{check} fails without a mutant: {error}")
    return _report(options, paths, trials, len(drawn))


async def _test_mutants(options: argparse.Namespace, root: Path, drawn: Sequence[tuple[str, Mutant]]) -> list[Trial]:
    if options.chat:
        return await check_mutants(root, drawn, options.minutes, options.jobs)
    if options.simulate is not None:
        return await simulate_mutants(root, drawn, options.minutes, options.jobs, first_seed=1, cpu_s=options.simulate)
    return await run_mutants(root, drawn, options.minutes, options.jobs)


def _report(options: argparse.Namespace, paths: Sequence[str], trials: Sequence[Trial], drawn: int) -> int:
    """Print the survivors and each path's kill rate, and return the exit code."""
    for trial in trials:
        if trial.killed_by is None:
            print(survivor(trial) + (" --chat" if options.chat else ""))

    is_below_floor = False
    for path in paths:
        if print_rate(path, [trial for trial in trials if trial.folder == path], options.floor):
            is_below_floor = True
    if len(trials) < drawn:
        print(f"out of time: tested {len(trials)} of {drawn} mutants")

    if is_below_floor:
        return EXIT_CODES["invalid"]
    if len(trials) < drawn:
        return EXIT_CODES["unknown"]
    return EXIT_CODES["valid"]


def print_rate(path: str, trials: Sequence[Trial], floor: int) -> bool:
    """Print the percentage of a folder's mutants that tests caught; return True if significantly below ``floor``."""
    if not trials:
        print(f"{path}: no mutant was tested")
        return False
    killed = sum(trial.killed_by is not None for trial in trials)
    rate = killed / len(trials)
    by_chance = math.sqrt(floor * (100 - floor) / len(trials))
    error = math.sqrt(rate * (1 - rate) / len(trials))
    print(f"{path}: {killed} of {len(trials)} mutants killed, {rate:.0%} (standard error {error:.0%})")
    if rate * 100 >= floor - DEVIATIONS * by_chance:
        return False
    print(f"{path}: below the floor of {floor} %")
    return True


def survivor(trial: Trial) -> str:
    """Describe a surviving mutant with its diff and the command that retests it."""
    mutant = trial.mutant
    return (
        f"\n{mutant.path}:{mutant.line} in {mutant.where or 'the module'}: {trial.note}\n{diff(mutant)}"
        f"to retest: python -m telegraft.dev.mutation --only {mutant.id} {shlex.quote(str(mutant.path))}"
    )


def diff(mutant: Mutant) -> str:
    """Return the mutant as a unified diff with one line of context."""
    old, new = (text.decode().splitlines(keepends=True) for text in (mutant.source, mutant.applied()))
    return "".join(list(difflib.unified_diff(old, new, n=1))[3:])


if __name__ == "__main__":
    sys.exit(main())
