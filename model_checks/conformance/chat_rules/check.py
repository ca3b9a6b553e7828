"""Runs the scenarios of ``telegraft model chat``, and decides the verdict.

The verdict is ``invalid`` if the state machine ever differs from the specification. Otherwise it is ``valid`` only if
every command was compared and every branch of the specification was taken.
"""

import importlib
import pkgutil
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from functools import partial
from types import ModuleType
from typing import Literal, NamedTuple

from telegraft.model_checks.conformance.chat_lockstep import MISMATCHES, Divergence
from telegraft.model_checks.conformance.chat_rules import counterexample
from telegraft.model_checks.conformance.chat_rules.arguments import REQUESTS
from telegraft.model_checks.conformance.chat_rules.branches import BranchCoverage
from telegraft.model_checks.conformance.chat_rules.counterexample import Counterexample
from telegraft.model_checks.conformance.chat_rules.driver import Driver, Scenario
from telegraft.model_checks.conformance.chat_rules.scenarios import (
    boundaries,
    files,
    grants,
    interruptions,
    join_links,
    newcomers,
    notifications,
    push,
    revocations,
    roles,
    sequences,
    texts,
    timelines,
    walks,
)
from telegraft.model_checks.conformance.chat_rules.steps import Event, Step
from telegraft.spec import chat


class Size(NamedTuple):
    walks: int
    in_every_state: bool


SIZES = {"ci": Size(walks=40, in_every_state=False), "deep": Size(walks=500, in_every_state=True)}

FIRST_WALKS = 3
"""The walks that run before all else, because they find most differences within a fraction of a second."""

NOT_RULES = ("logins", "permissions", "tests", "without_accounts")
"""The modules of the specification that state no rules for the state machine to implement."""


class Result(NamedTuple):
    verdict: Literal["valid", "invalid", "unknown"]
    reason: str
    details: str  # the counterexample, or all that was not reached
    commands: dict[str, int]  # how often each was compared
    branches: int
    branches_taken: int


def parts_of(size: Size, seed: int = 0) -> dict[str, Iterable[Scenario]]:
    """Return the scenarios of each part, in the order that finds a difference soonest."""
    all_walks = [partial(walks.walk, seed=f"{seed} {number}") for number in range(size.walks)]
    return {
        "first walks": all_walks[:FIRST_WALKS],
        "sequences": sequences.SCENARIOS,
        "files": files.SCENARIOS,
        "timelines": timelines.SCENARIOS,
        "notifications": notifications.SCENARIOS,
        "push subscriptions": push.SCENARIOS,
        "join links": join_links.SCENARIOS,
        "grants": grants.scenarios(),
        "newcomers": newcomers.scenarios(),
        "revocations": revocations.scenarios(),
        "callers": roles.caller_scenarios(),
        "limits and deadlines": boundaries.scenarios(),
        "rollbacks and restarts": interruptions.scenarios(seed, are_all=size.in_every_state),
        "a walk on a file": [partial(interruptions.walk_on_file, seed=str(seed))],
        "walks": all_walks[FIRST_WALKS:],
        "roles": [lambda driver: driver.run_each(roles.role_scenarios(in_every_state=size.in_every_state))],
        "texts": [texts.longest_texts, partial(texts.random_texts, seed=str(seed)), texts.every_character],
    }


def rule_modules(package: ModuleType = chat) -> list[ModuleType]:
    """Return the modules whose branches are measured, including those in subfolders."""
    modules = []
    for found in pkgutil.iter_modules(package.__path__):
        if found.name in NOT_RULES:
            continue
        module = importlib.import_module(f"{package.__name__}.{found.name}")
        modules += rule_modules(module) if found.ispkg else [module]
    return modules


def check(
    parts: Mapping[str, Iterable[Scenario]], *, shrink: bool = True, progress: Callable[[str], None] = lambda text: None
) -> Result:
    """Run each part up to its first difference, and report the shortest. Without ``shrink``, stop at the first."""
    if MISMATCHES:
        reason = "the state machine and the specification have different commands"
        return Result("unknown", reason, "\n".join(MISMATCHES), commands={}, branches=0, branches_taken=0)

    counts: Counter[str] = Counter()
    failures = []
    with BranchCoverage(rule_modules()) as coverage:
        for name, scenarios in parts.items():
            progress(name)
            if failure := first_failure(scenarios, coverage, counts):
                failures.append(failure)
                if not shrink:
                    break

    missed = [str(branch) for branch in coverage.missed()]
    total = len(coverage.branches)
    result = partial(Result, commands=dict(sorted(counts.items())), branches=total, branches_taken=total - len(missed))
    if failures:
        if shrink:
            progress("shrinking")
            failures = [counterexample.shrink(failure) for failure in failures]
        shortest = min(failures, key=lambda failure: len(failure.trace))
        reason = f"the state machine differs from the specification at step {len(shortest.trace)}"
        return result("invalid", f"{reason}, in {shortest.divergence.what}", shortest.text())

    missed += [f"{kind.__name__} is never executed" for kind in REQUESTS if not counts[kind.__name__]]
    if missed:
        reason = f"not every branch of the specification was taken: {missed[0]}"
        if len(missed) > 1:
            reason += f", and {len(missed) - 1} more"
        return result("unknown", reason, "\n".join(missed))
    reason = f"{counts.total():,} commands and queries agree with the specification and take all its {total:,} branches"
    return result("valid", reason, "")


def first_failure(
    scenarios: Iterable[Scenario], coverage: BranchCoverage, counts: Counter[str]
) -> Counterexample | None:
    """Run each scenario on a new state machine, up to the first difference."""
    for scenario in scenarios:
        trace: list[Step] = []
        try:
            with closing(Driver(coverage, counts)) as driver:
                trace = driver.trace
                scenario(driver)
                for event in (Event.COMMIT, Event.PURGE, Event.COMPARE_STATES, Event.COMPARE_CONSTANTS):
                    driver.take(event)
        except Divergence as divergence:
            return Counterexample(trace, [], divergence)
    return None
