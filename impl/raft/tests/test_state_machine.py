"""Hypothesis drives a cluster of one to seven cores, action by action, and shrinks what breaks it.

The seeded campaign has the volume; this has the small counterexamples: choices are local (an index into what is
possible now), the boring choice is 0, and every case ends with healing and the demand for progress. A failure prints
the shrunk program as the calls of its rules: paste it into a test and it replays.
"""

from collections import Counter
from typing import ClassVar

import pytest

from telegraft.dev.sizes import sized
from telegraft.impl.raft.tests.cluster_machine import ClusterMachine, has_fresh_seed, run
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.core import BUGS
from telegraft.model_checks.raft_cores.invariants import Violation

pytestmark = pytest.mark.long


ACTIONS = (
    *(f"{size} founders" for size in range(1, 8)),
    *("deliver", "drop", "repeat", "cut", "heal"),  # messages
    *("crash", "restart"),
    *("flush", "disk_space", "hang", "wipe", "compact"),  # disks
    *("join", "reconfigure", "transfer"),  # the group
    *("leader", "commit", "read released", "proposal acknowledged"),
)
"""What even a few cases have to reach together."""

OUTCOMES = (
    *("crash that lost a write", "truncation", "proposal lost", "follower read"),
    *("joint", "final", "learners", "change completed", "transfer completed"),
    *("snapshot received", "restore", "log replaced by a snapshot"),
)
"""And what many must: a machine that never changes a cluster finds nothing about changing groups."""


@pytest.mark.hypothesis
def test_random_schedules_keep_the_invariants() -> None:
    class CountingMachine(ClusterMachine):
        seen: ClassVar[Counter[str]] = Counter()

    for founders in range(1, 8):
        machine = type(f"Machine{founders}", (CountingMachine,), {"founders": founders})
        run(machine, examples=5, steps=50, fixed=False)
    run(CountingMachine, examples=sized(1, 1500), steps=100, fixed=False)
    if not has_fresh_seed():
        assert [event for event in sized(ACTIONS, ACTIONS + OUTCOMES) if not CountingMachine.seen[event]] == []


@pytest.mark.parametrize(
    ("name", "invariant"),
    [
        ("reads-without-confirmation", "confirmed_reads"),
        ("leader-counts-before-fsync", "committed_is_durable"),
        ("vote-not-persisted", "all_is_written"),
    ],
)
def test_random_schedules_find_an_injected_bug(name: str, invariant: str) -> None:
    machine = type("Machine", (ClusterMachine,), {"seen": Counter()})
    with injected(BUGS[name]), pytest.raises(Violation, match=invariant):
        run(machine, examples=1000, steps=50, shrink=False)  # it ends with the first that shows the bug
