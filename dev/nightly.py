"""``make nightly``: fresh seeds, the tests at full size, mutation testing and the large models, within a time budget.

Every run first checks the published histories, which it fetches if necessary. Without them its verdict is unknown.
Then it checks all contracts. These two always finish, and do not count against the budget.

The other groups share the budget evenly: the next check comes from the group that has used the least time. The seed
shuffles each group, so short runs cover all checks over time. Fresh seeds never run out and use any time that is left.
A check that is still running at the end of the budget is stopped and has no verdict; the reports name it.
"""

import argparse
import random
import shlex
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path

import trio

from telegraft.dev import sizes
from telegraft.dev.mutation.__main__ import FOLDERS
from telegraft.harness.params.defaults import RUNS
from telegraft.harness.systems import registry
from telegraft.harness.verify import checks
from telegraft.harness.verify.runner import Check, Results
from telegraft.impl.runtime.output import crash_guard

TEST_SHARES = 48
MAX_SEED = 1_000_000
LONG_TIMEOUT_S = 3600.0
SEED_TIMEOUT_S = 600.0
"""Well below the default budget: a seed that hangs has to end as ``unknown``, not be stopped without a verdict."""

PROPERTY_TESTS = (
    "impl/raft",
    "impl/storage",
    "impl/node",
    "impl/transport",
    "impl/chat",
    "impl/http",
    "impl/api",
    "linearizability/version_monitor",
    "linearizability/search",
)
"""The packages whose property tests get fresh seeds."""

PUBLISHED_HISTORIES = Check("published histories", "python -m linearizability.tests.corpora --test")
IN_EVERY_RUN = (PUBLISHED_HISTORIES, checks.contracts())

Job = Sequence[Check]
"""Checks that run one after the other."""


@dataclass
class Group:
    """Checks that share a part of the time budget. ``total`` is the number of ``jobs``, or None if they are endless."""

    name: str
    jobs: Iterator[Job]
    total: int | None = None
    finished: int = 0
    spent_s: float = 0.0


def fresh_seed_jobs(seed: int, folder: Path) -> list[Job]:
    """Return all randomized checks for this seed, as jobs: lists of checks that must run in order."""
    runs = {"demo": "--duration 30", "sessions": "--duration 20 --sessions", "secured": "--duration 30 --secured"}
    single = [checks.fault_run(f"{name}-{seed}", options, seed, folder) for name, options in runs.items()]
    single.append(Check(f"API fuzzing {seed}", f"python -m telegraft.dev.api_fuzzing {seed} --max-time 60"))
    single.append(checks.simulation(2 * seed, 2 * seed + 199, folder))  # the next round's seed is 100 higher
    for package in PROPERTY_TESTS:
        command = f"python -m pytest {package} -m hypothesis -n 2 --hypothesis-seed {seed}"
        single.append(Check(f"property tests of {package} {seed}", command))
    for nodes in (3, 4, 5):
        campaigns = checks.invariants(nodes, seed), checks.lockstep(nodes, seed)
        single += [replace(check, name=f"{check.name} {seed}") for check in campaigns]
    if not registry.load("etcd")().missing():
        command = f"python -m telegraft.harness.systems.expected_verdicts etcd --rounds 1 --duration 20 --seed {seed}"
        single.append(Check(f"etcd verdicts {seed}", f"{command} --out {shlex.quote(str(folder))}"))
    jobs: list[Job] = [checks.traced_run(f"traced-{seed}", seed, folder), *([check] for check in single)]
    return [[replace(check, timeout_s=SEED_TIMEOUT_S) for check in job] for job in jobs]


def groups(seed: int, folder: Path) -> list[Group]:
    rng = random.Random(seed)

    def fresh_seeds() -> Iterator[Job]:
        for round_seed in count(seed, 100):  # a campaign uses up to 25 consecutive seeds
            jobs = fresh_seed_jobs(round_seed, folder)
            yield from rng.sample(jobs, len(jobs))

    shares = [f"{share}/{TEST_SHARES}" for share in range(1, TEST_SHARES + 1)]
    tests = f"{sizes.VARIABLE}=full python -m pytest -m 'not external' -n 2 --dist worksteal"
    mutation = f"python -m telegraft.dev.mutation --seed {seed}"
    finite = {
        "tests at full size": [
            Check(f"tests {each}", f"{tests} --share {each}", None, LONG_TIMEOUT_S) for each in shares
        ],
        "large models": [
            Check("spec mutants", "telegraft model mutants"),
            checks.edge_cover("deep"),
            *(checks.model(profile, "ci") for profile in checks.ALL_PROFILES),
            *(checks.model(profile, "deep") for profile in checks.DEEP_PROFILES),
        ],
        "mutation testing": [
            Check(f"mutation {path}", f"{mutation} --changes 60 --floor 50 {path}", None, LONG_TIMEOUT_S)
            for path in FOLDERS
        ],
    }
    shuffled = {name: [[check] for check in rng.sample(found, len(found))] for name, found in finite.items()}
    return [
        Group("fresh seeds", fresh_seeds()),
        *(Group(name, iter(jobs), len(jobs)) for name, jobs in shuffled.items()),
    ]


async def run_all(all_groups: Sequence[Group], budget_s: float, results: Results) -> None:
    for check in IN_EVERY_RUN:
        await results.run(check)
    await run_groups(all_groups, budget_s, results)


async def run_groups(all_groups: Sequence[Group], budget_s: float, results: Results) -> None:
    """Run jobs until the budget is used up or no job is left."""
    active = list(all_groups)
    deadline = trio.current_time() + budget_s
    while active and (started := trio.current_time()) < deadline:
        group = min(active, key=lambda group: group.spent_s)
        job = next(group.jobs, None)
        if job is None:
            active.remove(group)
            continue
        for check in job:
            with trio.move_on_at(deadline) as budget:
                await results.run(check)
            if budget.cancelled_caught:
                del results.checks[check.name]
                results.notes.append(f"{check.name}: stopped at the end of the time budget; to run it: {check.command}")
                return
        group.finished += 1
        group.spent_s += trio.current_time() - started


@crash_guard()
def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m telegraft.dev.nightly", description=__doc__)
    parser.add_argument("--minutes", type=float, default=30, help="the time for the sampled checks (default: 30)")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(MAX_SEED), help="default: random")
    parser.add_argument("--out", type=Path, default=RUNS / "nightly", help="the folder for logs, runs and reports")
    options = parser.parse_args(arguments)
    if not options.minutes > 0 or options.seed < 0:
        parser.error("--minutes must be positive, and --seed must not be negative")
    results = Results("make nightly", options.out, junit=options.out / "junit.xml", markdown=options.out / "summary.md")
    all_groups = groups(options.seed, results.folder)
    command = f"make nightly MINUTES={options.minutes:g} SEED={options.seed}"
    results.progress(command)
    results.notes.append(f"To repeat this run: {command}")
    if missing := registry.load("etcd")().missing():
        results.notes.append(f"NOT RUN: the fresh seeds for etcd, because {missing}")
    results.collect(lambda: run_all(all_groups, options.minutes * 60, results))
    for group in all_groups:
        results.notes.append(f"{group.name}: {group.finished}{f' of {group.total}' if group.total else ''} finished")
    return results.report(as_json=False)


if __name__ == "__main__":
    sys.exit(main())
