"""The checks of a single node, each with a bug that no client notices."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from telegraft.dev.seed_search import seeds_from
from telegraft.dev.sizes import sized
from telegraft.harness.simulation.chat.checks.node_probes import is_probe
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.harness.simulation.themes.raft import TIMING
from telegraft.impl.node.replication.admission_control import WriteQueue
from telegraft.impl.node.replication.catch_up import CatchUp
from telegraft.impl.node.replication.driver import Driver, Ticks
from telegraft.impl.node.replication.futures import Deadlines
from telegraft.impl.node.requests.reads import Reads
from telegraft.impl.node.requests.request_routing import RequestRouter
from telegraft.impl.node.requests.writes import Writes
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.runtime.event_loop import Waiter
from telegraft.model_checks.mutants import Bug, injected, wrap
from telegraft.model_checks.mutants.core import BUGS

pytestmark = pytest.mark.long

ALONE = Plan(seed=1, duration_s=0.1, voters=1, clients=1, rate_per_client=sized(0.5, 0.01), options=TIMING)
"""A run lasts until the client's current pause ends, so a low rate makes it long."""

WRITES = replace(ALONE, disk_latency_s=0.02, workloads={"direct-writes": 25})
SLOW_WRITES = replace(WRITES, disk_latency_s=0.06)
PAIR = replace(ALONE, voters=2)
LAGGING = replace(PAIR, workloads={"direct-reads": 25, "direct-forwarding": 25})
NO_MEMORY = replace(ALONE, voters=2, duration_s=0.3, faults=(Fault("out-of-memory", 0.0),))


def swallowing_errors(original, self, event):
    with suppress(MemoryError):
        original(self, event)


def ignoring_deadline(original, self, command, deadline, requests):
    return original(self, command, deadline + 1.0, requests)


def timing_writes_out_early(original, self, future, deadline, now_s):
    is_early = is_probe(getattr(future, "command", None))
    original(self, future, min(deadline, now_s + 0.001) if is_early else deadline, now_s)


def reversing_replies(original, self, entries, replies):
    original(self, entries, [reply[::-1] if type(reply) is tuple else reply for reply in replies])


def without_lease(original, self, query, consistency, *more):
    return original(self, query, "stale" if consistency == "lease" else consistency, *more)


def refusing_timeouts(original, self, outcome, **options):
    original(self, NotDone("overloaded", "late") if isinstance(outcome, OutcomeUnknown) else outcome, **options)


async def without_retries(original, self, attempt, deadline, **options):
    return await original(self, attempt, 0.0, **options)


CASES = {
    "wrong-term": (PAIR, BUGS["no-pre-vote"].replaces[0]),
    "wrong-commit": (replace(ALONE, workloads={"bare-cores": 4}), BUGS["leader-counts-before-fsync"].replaces[0]),
    "wrong-ticks": (ALONE, wrap(Ticks, "passed", lambda original, *arguments: min(original(*arguments), 1))),
    "wrong-readiness": (PAIR, wrap(CatchUp, "backlog", lambda *_: 0)),
    "stale-read-index": (LAGGING, wrap(Reads, "query", without_lease)),
    "needless-wait": (SLOW_WRITES, wrap(Writes, "execute", ignoring_deadline)),
    "needless-refusal: queue": (
        replace(WRITES, limits={"max_unapplied_entries": 1}),
        wrap(WriteQueue, "expired", lambda original, self, now_s: original(self, now_s + 1.495)),
    ),
    "needless-refusal: retry": (replace(WRITES, voters=2), wrap(RequestRouter, "retry", without_retries)),
    "wrong-outcome: early timeout": (WRITES, wrap(Deadlines, "watch", timing_writes_out_early)),
    "wrong-outcome: reply of another write": (WRITES, wrap(Writes, "applied", reversing_replies)),
    "false-not-done": (WRITES, wrap(Waiter, "wake", refusing_timeouts)),
    "survived-error": (NO_MEMORY, wrap(Driver, "_step", swallowing_errors)),
}
"""A plan and a bug, by the property that must fail."""

KNOWN_SEEDS = {"stale-read-index": 2, "needless-refusal: retry": 2}


@pytest.mark.parametrize("case", CASES)
def test_component_that_breaks_its_contract_fails_the_run(case):
    plan, bug = CASES[case]
    with injected(Bug(case, "", (bug,))):
        failures = (run_plan(replace(plan, seed=seed)).failure for seed in seeds_from(KNOWN_SEEDS.get(case, 0), 5))
        failure = next(filter(None, failures))
    assert failure.property == case.partition(":")[0], failure.detail


def test_failure_that_a_client_sees_has_the_broken_contract_among_its_events():
    journal = Journal(VirtualClock())
    journal.fail_internally("wrong-outcome", "node 1 ends a write as not done", 1)
    journal.fail("false-not-done", "the write is committed")
    journal.conclude()
    assert journal.failure.property == "false-not-done"
    assert [event.text for event in journal.events] == ["node 1 ends a write as not done (wrong-outcome)"]
