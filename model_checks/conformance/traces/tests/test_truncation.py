"""Traces of a correct run that a power loss has truncated are never invalid; lost durable state still is."""

from pathlib import Path

import pytest

from telegraft.model_checks.conformance.traces.tests.corruption import Recorded, find, judged, loaded
from telegraft.model_checks.conformance.traces.tests.recorded_world import RecordedWorld, eventful

NODES = (1, 2, 3)


@pytest.fixture
def trace() -> Recorded:
    """Node 1 leads and commits entries, and then all nodes restart."""
    world = RecordedWorld(len(NODES))
    world.elect(1)
    world.propose(1, 2)
    world.settle()
    for node in NODES:
        world.crash(node)
        world.restart(node)
    return loaded(world.lines)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("node", [1, 2])
def test_trace_without_the_end_of_a_process_is_unknown(
    trace: Recorded, node: int, restarts: bool, tmp_path: Path
) -> None:
    assert judged(trace, tmp_path).verdict == "valid"
    *records, restart = trace[node]
    trace[node] = records[: len(records) // 2]
    if restarts:
        trace[node].append(restart)

    result = judged(trace, tmp_path)
    assert result.verdict == "unknown", result.why
    assert "power loss" in result.why


@pytest.mark.long
@pytest.mark.parametrize("lost_records", [(1, 1, 1), (2, 9, 20), (20, 0, 5), (0, 40, 0), (90, 60, 30)])
def test_run_with_every_process_truncated_is_not_invalid(lost_records: tuple[int, ...], tmp_path: Path) -> None:
    world, _ = eventful()
    trace = loaded(world.lines)
    for node, lost in zip(NODES, lost_records, strict=True):
        last_seq = {record["life"]: record["seq"] for record in trace[node]}
        trace[node] = [record for record in trace[node] if record["seq"] <= max(last_seq[record["life"]] - lost, 0)]

    result = judged(trace, tmp_path)
    assert result.verdict != "invalid", result.why


@pytest.mark.parametrize("lost", ["term", "vote", "entry"])
def test_restart_without_durable_state_is_invalid(trace: Recorded, lost: str, tmp_path: Path) -> None:
    restart = trace[2][-1]
    if lost == "term":
        restart["term"] -= 1
        restart["after"]["current_term"] -= 1
    elif lost == "vote":
        restart["voted_for"] = 0
        restart["after"]["voted_for"] = 0
    else:
        restart["entries"].pop()
        restart["after"]["last_index"] -= 1

    assert judged(trace, tmp_path).verdict == "invalid"


def test_unsent_message_is_invalid_if_its_sender_recorded_the_response(trace: Recorded, tmp_path: Path) -> None:
    node, at = find(trace, lambda record: record.get("event", {}).get("message", {}).get("entries"))
    trace[node][at]["event"]["message"]["round"] += 1000

    result = judged(trace, tmp_path)
    assert result.verdict == "invalid"
    assert "has never sent" in result.why
