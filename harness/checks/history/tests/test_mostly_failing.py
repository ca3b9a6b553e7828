"""Each letter of a script is one call: ``.`` succeeds, and the others fail as ``ERRORS`` says. ``|`` is a fault."""

from unittest.mock import Mock

import pytest
import trio

from telegraft.harness.checks.history.mostly_failing import MostlyFailing
from telegraft.harness.checks.tests.support import VALID, MemoryStore, check_of
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.system import Aborted, NotConnected, NotDone, UnknownOutcome
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.workloads.recorded_calls import RecordedCaller

ERRORS = {
    "e": UnknownOutcome("status 429"),
    "x": UnknownOutcome("status 500"),
    "r": NotDone("refused"),
    "a": Aborted("conflict"),
    "c": NotConnected("no route"),
}


async def doubts_of(script, f="write", node=None, workload=None, **params):
    """``t`` times out, ``n`` answers no, and ``$`` ends the workload. A fault strikes during ``s`` and ``f``."""
    system = MemoryStore()
    check = check_of(MostlyFailing, system=system, **params)
    set_course(check.run, workload=workload or system.workload())
    recorder = check.run.recorder
    caller = RecordedCaller(check.watching(SystemCaller(system, SITES, 0), ()), recorder, 0)

    async def ask(*call):
        if letter in "sf":
            recorder.ledger.start("kill", "kill")
        await trio.sleep(10 if letter == "t" else 0)
        if letter in (*ERRORS, "f"):
            raise ERRORS.get(letter, ERRORS["e"])
        return letter != "n"

    system.ask = ask
    for letter in script:
        if letter in "|i":
            recorder.ledger.start("kill" if letter == "|" else "crash-images", "")
        elif letter == "$":
            set_course(check.run, recovery_index=recorder.records)
        else:
            await caller.call(f, {"key": "k"}, node=node, timeout_s=1)
    return list(check.judge(VALID))


LOAD = {"f": "load", "model": "load", "adapter": "app.toml", "workload": Mock()}
OWN = {"f": "acquire", "workload": Mock()}


@pytest.mark.parametrize(
    ("script", "setting", "failed"),
    [
        pytest.param(".eeeee....", {}, 5, id="just over half"),
        pytest.param(".eeeee.....", {}, 0, id="half"),
        pytest.param(".eeee", {}, 0, id="too few to tell"),
        pytest.param("eeeeeeee..", {}, 0, id="before the first success"),
        pytest.param("eeeeeeee", {}, 0, id="never succeeded has its own doubt"),
        pytest.param("..|eeeeeeee", {}, 0, id="after a fault"),
        pytest.param(".eeeee|........", {}, 5, id="later successes"),
        pytest.param(".eeeee....s", {}, 0, id="a slow success"),
        pytest.param(".eeeef", {}, 0, id="a call that a fault has hit"),
        pytest.param("..$eeeeeeee", {}, 0, id="final reads"),
        pytest.param("i.eeeee", {"faults": ("crash-images",)}, 5, id="crash images come later"),
        pytest.param(".ertcx", {}, 5, id="all kinds"),
        pytest.param(".eeeee", {"node": 2}, 0, id="a follower"),
        pytest.param(".nnnnn", {"f": "cas"}, 0, id="another value"),
        pytest.param(".rrrrr", {"f": "cas"}, 0, id="another value as a refusal"),
        pytest.param(".rrrrr", {"f": "dequeue"}, 0, id="an empty queue"),
        pytest.param(".aaaaarrrrr", {"f": "txn"}, 0, id="conflicts"),
        pytest.param(".eettc", {"f": "txn"}, 5, id="errors of transactions"),
        pytest.param(".rrrrrttttt", OWN, 0, id="a lock that is held"),
        pytest.param(".eeeee", OWN, 5, id="errors of an own workload"),
        pytest.param(".eettt", LOAD | {"node": 2}, 5, id="load"),
    ],
)
async def test_run_is_doubted_if_most_undisturbed_calls_fail(script, setting, failed, autojump_clock):
    assert [doubt.failed for doubt in await doubts_of(script, **setting)] == ([failed] if failed else [])


async def test_doubt_has_the_most_common_error(autojump_clock):
    [doubt] = await doubts_of(".xeee.xe")
    assert (doubt.failed, doubt.calls, doubt.times, doubt.error) == (6, 7, 4, "status 429")
