"""A node that never serves again is a violation only if a crash explains it, and nothing else does."""

import math
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from telegraft.harness.checks.tests.support import VALID, check_of, cluster_of, merged, params_of, record, state_of
from telegraft.harness.crash_images import unreadable_nodes
from telegraft.harness.crash_images.recovery.start_nodes import Symptom, is_refusal
from telegraft.harness.report.tests.records import sentences
from telegraft.harness.run.fault_phase import WARM_UP_S, FaultPhase
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.workloads.workload import Request

UNREADABLE = Symptom("read its data", "bad index")
FOUND = ["node 1 cannot read its data after kill -9. Its error: bad index"]
ERRORS = {"!": "bad index", "?": "still loading"}


@pytest.fixture
def recovery(monkeypatch):
    stand_in = AsyncMock(**{"attempt.return_value": UNREADABLE, "control.return_value": None})
    monkeypatch.setattr(unreadable_nodes, "Recovery", lambda *arguments: stand_in)
    return stand_in


def check_after(steps, folder, recovery):
    """``wa`` writes the key a and ``ra`` reads it, perhaps with one of ``ERRORS``. ``kill`` and ``exit`` restart."""
    cluster = cluster_of()
    cluster.sites = {1: cluster.sites[1]}
    cluster.stop = AsyncMock()
    node = cluster.nodes[1]
    vars(node).update(crash=AsyncMock(), step_log=None, traced_disk=None, log_tail=lambda lines: "")
    check = check_of(unreadable_nodes.UnreadableNodes, cluster)
    recovery.workload = check.system.workload()
    set_course(check.run, workload=recovery.workload, liveness="no progress", is_complete=True)
    check._restarts.has_only_crashed = lambda node: True
    record(check, folder)

    for step in steps.split():
        if step in ("kill", "exit"):
            node.has_exited = step == "exit"
            for state in ("down", "up"):
                node.state = state
                check.node_changed(node)
            continue
        request = Request("write", step[1], 1) if step[0] == "w" else Request("read", step[1], None)
        error = ERRORS.get(step[2:])
        result = {"method": "ask", "timed_out": False, "detail": error} if error else {"reply": None}
        check.run.recorder.invoke(0, request.f, request.recorded)
        check.run.recorder.complete(0, "fail" if error else "ok", {"request": request.recorded, "node": 1} | result)
    return check


HISTORIES = {
    "keys move on": ("wa ra kill wb! rb!", FOUND),
    "one key that was never read": ("wa wb kill wb rb ra!", FOUND),
    "several kills": ("wa kill wa! wb rb kill rb! kill rb!", FOUND),
    "slow recovery": ("wa ra kill ra? wa?", []),
    "recovered": ("wa ra kill ra! ra", []),
    "fails by itself before a kill": ("wa ra wb! kill ra!", []),
    "fails by itself after a kill": ("wa ra kill wb rb rb! ra!", []),
    "exits by itself": ("kill wa ra exit ra!", []),
}


@pytest.mark.parametrize("name", HISTORIES)
async def test_errors_must_begin_with_a_crash_and_last(name, tmp_path, recovery):
    steps, found = HISTORIES[name]
    check = check_after(steps, tmp_path, recovery)
    await check.before_stop()
    assert sentences(merged(check, VALID).violations) == found


@pytest.mark.parametrize(
    ("error", "refuses"),
    [
        ("status 500 Something went wrong. Please try again later.", True),
        ("status 500 The page is temporarily unavailable", True),
        ("status 404 Not found. Retry in a moment", True),
        ("HTTPError: HTTP Error 500: please wait and retry", True),
        ("500 Server Error for url /busy", True),
        ("An unexpected error occurred; try again later", True),
        ("status 500 the database is recovering; try again later", False),
        ("status 500 no leader", False),
        *((f"status {status} Something went wrong", False) for status in (429, 502, 503, 504)),
        ("HTTP Error 502: Bad Gateway", False),
        ("BUSY, try again", False),
    ],
)
def test_polite_words_do_not_excuse_an_error_page(error, refuses):
    assert is_refusal({"method": "ask", "timed_out": False, "detail": error}) == refuses


@pytest.mark.parametrize("excuse", ["", "peer", "slow", "serves", "control"])
async def test_node_that_exited_is_tried_with_requests_and_a_control(excuse, tmp_path, recovery):
    check = check_after("wa kill exit", tmp_path, recovery)
    check.cluster.nodes[2].state = "down" if excuse == "peer" else "up"
    recovery.attempt.return_value = None if excuse == "serves" else UNREADABLE._replace(is_certain=excuse != "slow")
    recovery.control.return_value = UNREADABLE if excuse == "control" else None
    set_course(check.run, is_complete=False)
    check._restarts.start_again = AsyncMock(return_value=[check.cluster.nodes[1]])
    await check.before_stop()
    assert sentences(merged(check, VALID).violations) == ([] if excuse else FOUND)


async def test_campaign_stops_waiting_for_successes_that_never_come(autojump_clock):
    run = state_of(params_of())
    run.recorder = SimpleNamespace(counted_successes=1)
    with trio.fail_after(2 * WARM_UP_S):
        await FaultPhase(run, None, [], is_replay=False)._wait_for_successes(math.inf)
