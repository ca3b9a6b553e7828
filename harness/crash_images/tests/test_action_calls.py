"""Crash images call each action, take images at its end, and name it in their findings."""

import io
import time
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.cluster.tracer.messages import Place, Take
from telegraft.harness.crash_images.action_calls import ActionCalls
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.family import FaultMissed, Target
from telegraft.harness.faults.tests.support import system, target
from telegraft.harness.verdict.result_keys import CrashFinding
from telegraft.harness.workloads.recorder import Recorder

DECLARED = (AdapterFault("a", run="a"), AdapterFault("b", run="b"), AdapterFault("c", run="c", while_down="c"))


async def called(workload_s, failing=""):
    """Return the calls after a workload of this length."""
    seen = SimpleNamespace(calls=[], moments=[], times_ns=[], recorder=Recorder(io.BytesIO(), lanes=1))

    async def call_adapter(method, node, poll):
        seen.calls.append((method, node))
        seen.times_ns.append(time.monotonic_ns())
        if method == failing:
            raise FaultMissed("refused")

    cluster = target().cluster
    for node in cluster.nodes.values():
        node.traced_disk = SimpleNamespace(visit_moment=seen.moments.append)
    here = Target(cluster, lambda: None, call_adapter=call_adapter, resting=nullcontext)
    params = system(faults=("crash-images",), adapter_faults=DECLARED)
    seen.actions = ActionCalls(SimpleNamespace(cluster=cluster, actions=here.actions, params=params), seen.recorder)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(seen.actions.run)
        seen.actions.begin(here)
        await trio.sleep(workload_s)
        await seen.actions.finish()
    return seen


@pytest.fixture(autouse=True)
def without_threads(monkeypatch):
    async def run_sync(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)


async def test_the_actions_take_turns_on_the_members_and_their_ends_are_places(autojump_clock):
    seen = await called(5)
    assert seen.calls == [("a", 1), ("b", 1), ("a", 2), ("b", 2)]
    at_rest = [f"{rest} after the action {name}" for name in "ab" for rest in ("a brief rest", "a rest")]
    assert seen.moments == [*at_rest, "the end of the action a", "the end of the action b"]


async def test_a_short_workload_still_calls_each_and_counts_its_outcomes(autojump_clock):
    seen = await called(0.1, failing="b")
    assert seen.calls == [("a", 1), ("b", 1), ("b", 2), ("b", 3)]
    assert {name: row["missed"] for name, row in seen.recorder.ledger.outcomes().items()} == {"a": 0, "b": 3}


async def test_a_finding_names_the_last_action_that_had_begun(autojump_clock):
    seen = await called(0.1)

    def moment(at_ns):
        finding = CrashFinding(state="kill", next_call="fsync log")
        return seen.actions.named_in(finding, Take(Place(""), at_ns, {}, frozenset())).violation.moment

    assert moment(0) == "before `fsync log`"
    assert moment(seen.times_ns[0]) == "before `fsync log`, during the action a"
    assert moment(time.monotonic_ns()) == "before `fsync log`, after the action b"
