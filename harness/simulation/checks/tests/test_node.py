"""The checks of a node's components, each with a bug that no client notices."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from harness.simulation.checks.node.writes import SHARING_COVERAGE
from harness.simulation.cluster.outcome import Journal
from harness.simulation.cluster.plan import Fault, Plan
from harness.simulation.cluster.run import run_plan
from harness.simulation.runtime.scheduler import VirtualClock
from harness.simulation.themes.raft import TIMING, draw_forwarding
from impl.node import driver
from impl.node.admission_control import WriteQueue
from impl.node.applier import Applier
from impl.node.catch_up import CatchUp
from impl.node.driver import Driver, Ticks
from impl.node.reads import Reads
from impl.node.request_routing import RequestRouter
from impl.node.service import NotDone
from impl.node.writes import Writes
from model_checks.mutants import Bug, injected, wrap
from model_checks.mutants.core import BUGS

pytestmark = pytest.mark.long

ALONE = Plan(seed=1, duration_s=0.1, voters=1, clients=1, rate_per_client=0.01, options=TIMING)
WRITES = replace(ALONE, disk_latency_s=0.02, limits={"max_unapplied_entries": 1}, workloads={"direct-forwards": 25})
FORWARDS = replace(ALONE, voters=2, workloads={"direct-forwards": 25})
SHARING = replace(ALONE, disk_latency_s=0.02, workloads={"direct-writes": 25})
APPLIERS = replace(ALONE, workloads={"applier": 5})
NO_MEMORY = replace(ALONE, voters=2, duration_s=0.3, faults=(Fault("out-of-memory", 0.0),))


def swallowing_errors(original, self, event):
    with suppress(MemoryError):
        original(self, event)


def overtaken_as_refused(original, self, reply):
    original(self, replace(reply, outcome="not-done", reason="not-leader") if reply.outcome == "overtaken" else reply)


def timing_out_together(original, self, write):
    groups = (group for _, group in self._by_index.values() if write in group)
    for other in next(groups, [write]):
        original(self, other)


def timing_out_only_the_first(original, self, write):
    if not any(write in group[1:] for _, group in self._by_index.values()):
        original(self, write)


CASES = {
    "wrong-term": (FORWARDS, BUGS["no-pre-vote"].replaces[0]),
    "wrong-commit": (replace(ALONE, workloads={"bare-cores": 4}), BUGS["leader-counts-before-fsync"].replaces[0]),
    "wrong-ticks": (ALONE, wrap(Ticks, "passed", lambda original, *arguments: min(original(*arguments), 1))),
    "wrong-effect": (FORWARDS, wrap(driver, "_with_backlog", lambda original, message, backlog: message)),
    "wrong-readiness": (ALONE, wrap(CatchUp, "backlog", lambda *_: 0)),
    "stale-read-index": (
        ALONE,
        wrap(Reads, "ready", lambda original, self, ready: original(self, replace(ready, index=0))),
    ),
    "needless-wait": (
        WRITES,
        wrap(Driver, "_room_in_log", lambda original, self: (0, 0) if len(self.write_queue) > 2 else original(self)),
    ),
    "needless-refusal": (
        WRITES,
        wrap(WriteQueue, "expired", lambda original, self, now_s: original(self, now_s + 1.495)),
    ),
    "wrong-outcome: write": (WRITES, wrap(Writes, "_late", lambda *_: NotDone("overloaded", "late"))),
    "wrong-outcome: earliest deadline of an entry": (SHARING, wrap(Writes, "_time_out", timing_out_together)),
    "needless-wait: one deadline for an entry": (SHARING, wrap(Writes, "_time_out", timing_out_only_the_first)),
    "wrong-outcome: reply of another write": (
        SHARING,
        wrap(Writes, "_answer", lambda original, self, group, reply: original(self, group[::-1], reply)),
    ),
    "wrong-sharing": (
        SHARING,
        wrap(WriteQueue, "next_group", lambda original, self, room, room_bytes: original(self, 1, room_bytes)),
    ),
    "wrong-outcome: forwarded": (FORWARDS, wrap(RequestRouter, "finish", overtaken_as_refused)),
    "wrong-forward": (
        FORWARDS,
        wrap(
            RequestRouter,
            "_reply",
            lambda original, *arguments, **fields: original(*arguments, **fields | {"detail": ""}),
        ),
    ),
    "wrong-retry": (
        WRITES,
        wrap(
            RequestRouter,
            "retry",
            lambda original, *arguments, **options: original(*arguments, **options | {"may_repeat": True}),
        ),
    ),
    "state-machine-use": (APPLIERS, wrap(Applier, "_can_run_inline", lambda *_: True)),
    "survived-error": (NO_MEMORY, wrap(Driver, "_step", swallowing_errors)),
}
"""A plan and a bug, by the property that must fail."""


@pytest.mark.parametrize("case", CASES)
def test_component_that_breaks_its_contract_fails_the_run(case):
    plan, bug = CASES[case]
    with injected(Bug(case, "", (bug,))):
        failures = (run_plan(replace(plan, seed=seed)).failure for seed in range(5))
        failure = next(filter(None, failures))
    assert failure.property == case.partition(":")[0], failure.detail


def test_failure_that_a_client_sees_has_the_broken_contract_among_its_events():
    journal = Journal(VirtualClock())
    journal.fail_internally("wrong-outcome", "node 1 ends a write as not done", 1)
    journal.fail("false-not-done", "the write is committed")
    journal.conclude()
    assert journal.failure.property == "false-not-done"
    assert [event.text for event in journal.events] == ["node 1 ends a write as not done (wrong-outcome)"]


def test_forwarding_theme_covers_shared_entries_without_its_faults_and_random_requests():
    plan = draw_forwarding(seed=1, turn=0)
    del plan.workloads["direct-forwards"]
    outcome = run_plan(replace(plan, faults=(), duration_s=0.1))
    assert outcome.failure is None
    assert [event for event in SHARING_COVERAGE if not outcome.coverage.get(event)] == []
