"""Traces that a cluster in memory has recorded are valid; corrupted ones, and those of injected bugs, are not."""

from collections.abc import Callable
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest

from telegraft.dev.seed_search import first_found, seeds_from
from telegraft.dev.sizes import sampled, sized
from telegraft.model_checks.conformance.traces.tests.corruption import (
    Record,
    Recorded,
    changes,
    find,
    judged,
    loaded,
    written,
)
from telegraft.model_checks.conformance.traces.tests.recorded_world import RecordedWorld, eventful, recorded
from telegraft.model_checks.conformance.traces.validation import Result, StopKind, validate
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.core import BUGS, OBLIGATION_BUGS

pytestmark = pytest.mark.long


SHOWING = (
    "vote-not-persisted",
    "commit-counts-older-terms",
    "follower-acknowledges-before-fsync",
    "applied-before-durable",
)
"""Injected bugs that make a core do what the specification never does, whatever happens to it."""


@pytest.fixture(scope="module")
def trace() -> Recorded:
    return loaded(eventful()[0].lines)


@pytest.fixture(scope="module")
def answering() -> Recorded:
    """This one has all that ``ANSWERS`` and ``NUMBERS`` change: a follower reads, too."""

    def look(seed: int) -> Recorded | None:
        world, violation = recorded("faults", seed, 3)
        assert violation is None
        trace = loaded(world.lines)
        try:
            for wanted, *_ in (*ANSWERS.values(), *NUMBERS.values()):
                position(trace, wanted)
        except LookupError:
            return None
        return trace

    return first_found(seeds_from(1, 40), look)


def position(trace: Recorded, wanted: Callable[[Record], Any]) -> tuple[int, int]:
    """Of a record somewhere in the middle that is wanted."""
    return find(trace, lambda record: record["record"] == "step" and record["seq"] > 20 and wanted(record))


def step_like(trace: Recorded, wanted: Callable[[Record], Any]) -> Record:
    node, at = position(trace, wanted)
    return trace[node][at]


# --- what happened ---------------------------------------------------------------------------------------------------


@sampled("faults")
@pytest.mark.parametrize("kind", ["faults", "partial", "membership", "leases", "forgetting"])
@pytest.mark.parametrize("nodes", [3])
def test_traces_of_real_cores_are_valid(kind: str, nodes: int, tmp_path: Path) -> None:
    world, _ = recorded(kind, 1, nodes)
    result = validate(world.write(tmp_path))
    assert result.verdict == "valid", result.why
    assert result.explained == result.records > 100
    assert result.leaders > 0
    assert result.frontier == []


def test_the_sample_trace_covers_many_raft_actions(trace: Recorded) -> None:
    _, result = eventful()
    assert result.verdict == "valid"
    assert result.lives > len(trace)


@pytest.mark.parametrize("seed", [1])
def test_the_verdict_does_not_depend_on_the_search_order(trace: Recorded, seed: int, tmp_path: Path) -> None:
    paths = written(trace, tmp_path)
    first, other = validate(paths), validate(list(reversed(paths)), seed=seed)
    assert (first.verdict, first.actions, first.committed) == (other.verdict, other.actions, other.committed)

    node, at = position(trace, lambda record: "persist" in record.get("effects", {}))
    trace = {**trace, node: trace[node][:at] + trace[node][at + 1 :]}
    paths = written(trace, tmp_path)
    first, other = validate(paths), validate(list(reversed(paths)), seed=seed)
    assert (first.verdict, first.frontier) == ("invalid", other.frontier)


# --- corrupted traces
# ---------------------------------------------------------------------------------------------------


def rejected(trace: Recorded, folder: Path, spoil: Callable[[Recorded], None]) -> Result:
    result = judged(trace, folder, spoil)
    assert result.verdict == "invalid", result.why
    assert {stop.kind for stop in result.frontier} - {StopKind.DONE}
    assert all(stop.kind is not StopKind.BLIND for stop in result.frontier)
    return result


def every(few: int, many: int) -> pytest.MarkDecorator:
    """Spoil one record in ``few``; at the full size also one in ``many``."""
    return pytest.mark.parametrize("stride", sized([few], [few, many]))


@every(150, 17)
def test_a_missing_record_is_detected(trace: Recorded, stride: int, tmp_path: Path) -> None:
    for node, records in trace.items():
        for at in range(1, len(records) - 1, stride):
            if records[at]["seq"] > 0 and records[at + 1]["seq"] > 0:
                result = judged({**trace, node: records[:at] + records[at + 1 :]}, tmp_path)
                assert result.verdict == "invalid"
                assert "records are missing, or not in order" in result.why


@every(27, 9)
def test_a_dropped_record_is_detected_by_its_effects(trace: Recorded, stride: int, tmp_path: Path) -> None:
    """Even where the numbers do not tell: whatever was written to the disk or handed out to be applied."""
    tried = 0
    for node, records in trace.items():
        for at in range(1, len(records) - 1):
            did = records[at].get("effects", {})
            if ("persist" in did or "apply" in did) and changes(records, at) and records[at + 1]["seq"] > 0:
                tried += 1
                if tried % stride == 0:
                    rejected(trace, tmp_path, lambda corrupted, node=node, at=at: corrupted[node].pop(at))  # type: ignore[misc]
    assert tried > 50


@every(80, 9)
def test_swapped_records_are_detected(trace: Recorded, stride: int, tmp_path: Path) -> None:
    """Two neighbours of which each changed something, even where the numbers do not tell."""
    tried = 0
    for node, records in trace.items():
        for at in range(1, len(records) - 1):
            both = changes(records, at) and changes(records, at + 1)
            if both and records[at]["seq"] > 0 and records[at + 1]["seq"] > 0:
                tried += 1
                if tried % stride == 0:

                    def swap(corrupted: Recorded, node: int = node, at: int = at) -> None:
                        corrupted[node][at : at + 2] = reversed(corrupted[node][at : at + 2])

                    rejected(trace, tmp_path, swap)
    assert tried > 50


@every(250, 29)
def test_a_commit_index_that_is_one_too_great_is_detected(trace: Recorded, stride: int, tmp_path: Path) -> None:
    for node, records in trace.items():
        for at in range(1, len(records), stride):

            def raise_it(corrupted: Recorded, node: int = node, at: int = at) -> None:
                after = corrupted[node][at]["after"]
                after["commit_index"] = after.get("commit_index", 0) + 1

            result = rejected(trace, tmp_path, raise_it)
            stop = next(stop for stop in result.frontier if stop.kind is StopKind.WRONG)
            assert stop.node == node
            assert stop.where.endswith(f":{at + 1}")
            if records[at]["record"] == "step":
                assert "commit_index" in stop.problem
                assert all(refusal.why for refusal in stop.refusals)
                assert [refusal.action for refusal in stop.refusals].count("no action") == 1


@pytest.mark.parametrize("place", ["persist", "apply", "received", "proposed", "recovered"])
def test_another_entry_is_detected(trace: Recorded, place: str, tmp_path: Path) -> None:
    def entries(record: Record) -> list[Any]:
        match place:
            case "persist":
                found = record.get("effects", {}).get("persist", {}).get("entries", [])
            case "apply":
                found = record.get("effects", {}).get("apply", [])
            case "received":
                found = record.get("event", {}).get("message", {}).get("entries", [])
            case "proposed":
                accepted = record.get("effects", {}).get("accepted")
                found = record.get("event", {}).get("proposals", []) if accepted else []
            case _:
                found = record.get("entries", []) if record["record"] == "start" else []
        return [one for one in found if isinstance(one[-1], str) and one[-1]]

    node, at = find(trace, entries)

    def spoil(corrupted: Recorded) -> None:
        entries(corrupted[node][at])[0][-1] = "0123456789abcdef"

    rejected(trace, tmp_path, spoil)


def effects_of(record: Record, name: str) -> list[Any]:
    found: list[Any] = record.get("effects", {}).get(name, [])
    return found


def leads(record: Record) -> bool:
    return bool(record["after"]["role"] == "Leader")


def raised(name: str, by: int) -> Callable[[Record], None]:
    """The index in an answer is another one."""

    def spoil(record: Record) -> None:
        effects_of(record, name)[0][1] += by

    return spoil


def given(name: str, *answer: Any) -> Callable[[Record], None]:
    """One answer more."""

    def spoil(record: Record) -> None:
        record.setdefault("effects", {}).setdefault(name, []).append(list(answer))

    return spoil


def forgotten(name: str) -> Callable[[Record], None]:
    return lambda record: record["effects"].pop(name)


def both(record: Record) -> None:
    """A request is accepted, and refused."""
    given("refused", effects_of(record, "accepted")[0][0], "overloaded")(record)


ANSWERS: dict[str, tuple[Callable[[Record], Any], Callable[[Record], None], str]] = {
    "read at 0": (
        lambda r: leads(r) and effects_of(r, "reads"),
        lambda r: raised("reads", -effects_of(r, "reads")[0][1])(r),
        "reads are answered",
    ),
    "follower's read not told": (
        lambda r: not leads(r) and effects_of(r, "reads"),
        forgotten("reads"),
        "but get no response",
    ),
    "accepted at 1": (
        lambda r: effects_of(r, "accepted"),
        lambda r: raised("accepted", 1 - effects_of(r, "accepted")[0][1])(r),
        "accepted is",
    ),
    "accepted and refused": (lambda r: effects_of(r, "accepted"), both, "is answered 2 times"),
    "completed by nobody": (leads, given("completed", 7, 3), "is not pending"),
}
"""Of which record something is changed, what, and what is said of it."""


@pytest.mark.parametrize("name", ANSWERS)
def test_client_responses_are_compared(answering: Recorded, name: str, tmp_path: Path) -> None:
    wanted, spoil, explanation = ANSWERS[name]
    node, at = position(answering, wanted)
    result = rejected(answering, tmp_path, lambda corrupted: spoil(corrupted[node][at]))
    (stop,) = (stop for stop in result.frontier if stop.kind is StopKind.WRONG)
    assert (stop.node, stop.where.rpartition(":")[2]) == (node, str(at + 1))
    assert explanation in stop.problem


def test_a_read_index_that_is_changed_on_both_ends_is_detected(answering: Recorded, tmp_path: Path) -> None:
    """What the leader grants is what the specification serves, whatever comes in at the follower."""
    node, at = position(answering, lambda record: not leads(record) and effects_of(record, "reads"))
    answer = dict(answering[node][at]["event"]["message"])

    def spoil(corrupted: Recorded) -> None:
        record = corrupted[node][at]
        record["event"]["message"]["index"] = 0
        record["effects"]["reads"] = [[token, 0] for token, _ in record["effects"]["reads"]]
        for other in corrupted[answer["source"]]:
            for explanation in effects_of(other, "send"):
                if explanation == answer:
                    explanation["index"] = 0

    assert "reads are answered" in rejected(answering, tmp_path, spoil).why


def test_an_unreachable_round_is_rejected_at_once(answering: Recorded, tmp_path: Path) -> None:
    """A step begins a few rounds at most, each with an append at least, or one when it is alone."""
    node, at = position(answering, leads)

    def spoil(corrupted: Recorded) -> None:
        corrupted[node][at]["after"]["round"] = 10**9

    assert "round 1000000000 is beyond" in rejected(answering, tmp_path, spoil).why


def received(record: Record) -> list[Any]:
    found: list[Any] = record["event"].get("message", {}).get("entries", [])
    return found


def sent_entries(record: Record) -> list[Any]:
    return next(
        (explanation["entries"] for explanation in effects_of(record, "send") if explanation.get("entries")), []
    )


def written_batch(record: Record) -> Record:
    found: Record = record.get("effects", {}).get("persist", {})
    return found


def add(numbers: Any, key: Any, by: int) -> None:
    numbers[key] += by


NUMBERS: dict[str, tuple[Callable[[Record], Any], Callable[[Record], None], str]] = {
    "sequence of a batch": (
        written_batch,
        lambda record: add(written_batch(record), "sequence", 1),
        "since the last start",
    ),
    "index of an entry received": (
        received,
        lambda record: add(received(record)[-1], 0, 5),
        "one by one",
    ),
    "index of an entry sent": (
        sent_entries,
        lambda record: add(sent_entries(record)[-1], 0, 5),
        "one by one",
    ),
    "index of an entry written": (
        lambda record: len(written_batch(record).get("entries", [])) > 1,
        lambda record: add(written_batch(record)["entries"][-1], 0, 5),
        "do not follow each other",
    ),
    "batch below the first": (
        lambda record: record["event"]["type"] == "Persisted" and not record.get("effects"),
        lambda record: record["event"].update(sequence=-1),
        "counted from 1",
    ),
}
"""Of which record a number is changed, how, and what is said of it."""


@pytest.mark.parametrize("name", NUMBERS)
def test_numbers_that_the_specification_does_not_have_are_compared(
    answering: Recorded, name: str, tmp_path: Path
) -> None:
    wanted, spoil, explanation = NUMBERS[name]
    node, at = position(answering, wanted)
    result = rejected(answering, tmp_path, lambda corrupted: spoil(corrupted[node][at]))
    assert explanation in result.why


def test_the_index_of_an_entry_that_was_recovered_is_compared(trace: Recorded, tmp_path: Path) -> None:
    node, at = find(trace, lambda record: record.get("entries"))
    result = rejected(trace, tmp_path, lambda corrupted: add(corrupted[node][at]["entries"][-1], 0, 5))
    assert "do not follow entry" in result.why


def test_a_message_that_was_never_sent_is_detected(trace: Recorded, tmp_path: Path) -> None:
    node, at = position(trace, lambda record: record["event"].get("message", {}).get("type") == "AppendEntriesResponse")

    def spoil(corrupted: Recorded) -> None:
        corrupted[node][at]["event"]["message"]["round"] += 1000

    result = rejected(trace, tmp_path, spoil)
    assert "has never sent" in result.why


def test_waiting_nodes_are_reported(trace: Recorded, tmp_path: Path) -> None:
    """A node that is stuck holds up the others; they are not what is wrong."""
    node, at = position(trace, lambda record: "send" in record.get("effects", {}))

    def spoil(corrupted: Recorded) -> None:
        corrupted[node][at]["after"]["current_term"] = 99

    result = rejected(trace, tmp_path, spoil)
    kinds = {stop.node: stop.kind for stop in result.frontier}
    assert kinds[node] is StopKind.WRONG
    assert StopKind.WAITS in kinds.values()
    assert result.explained < result.records


# --- traces that show nothing ----------------------------------------------------------------------------------------


def end_after(last: Record, why: str) -> Record:
    return {"record": "end", "node": last["node"], "life": last["life"], "seq": last["seq"] + 1, "why": why}


def test_a_trace_without_a_leader_shows_nothing(trace: Recorded, tmp_path: Path) -> None:
    first = {node: records[:3] for node, records in trace.items()}
    calm = {
        node: [*takewhile(lambda record: "message" not in record.get("event", {}), records)]
        for node, records in first.items()
    }
    result = judged(calm, tmp_path)
    assert (result.verdict, result.explained) == ("unknown", result.records)
    assert "no leader" in result.why


def test_an_empty_trace_shows_nothing(tmp_path: Path) -> None:
    (tmp_path / "node-1.jsonl").touch()
    assert validate([tmp_path]).verdict == "unknown"


def test_a_node_without_a_trace_is_unknown(trace: Recorded, tmp_path: Path) -> None:
    for node in trace:
        others = {other: records for other, records in trace.items() if other != node}
        folder = tmp_path / str(node)
        folder.mkdir()
        result = judged(others, folder)
        assert result.verdict == "unknown"
        assert f"node {node}, of which there is no trace" in result.why


def test_a_trace_that_ends_early_is_unknown(trace: Recorded, tmp_path: Path) -> None:
    node = find(trace, lambda record: record["after"]["role"] == "Leader")[0]
    cut = trace[node][: len(trace[node]) // 2]
    result = judged({**trace, node: [*cut, end_after(cut[-1], "the disk is full")]}, tmp_path)
    assert result.verdict == "unknown"
    assert "the disk is full" in result.why
    assert result.ended == {node: "the disk is full"}


def test_a_trace_that_continues_after_its_end_is_unknown(trace: Recorded, tmp_path: Path) -> None:
    """All that can be explained is, but a part of that node's life is not known."""

    def restarted(seed: int) -> tuple[Recorded, list[int]] | None:
        alone = loaded(recorded("faults", seed, 1)[0].lines)
        starts = [at for at, record in enumerate(*alone.values()) if record["record"] == "start"]
        return (alone, starts) if len(starts) > 1 else None

    alone, starts = first_found(seeds_from(2), restarted)
    (node,) = alone
    records = alone[node]
    mark = end_after(records[starts[-1] - 1], "the disk is full")
    assert judged(alone, tmp_path).verdict == "valid"
    result = judged({node: [*records[: starts[-1]], mark, *records[starts[-1] :]]}, tmp_path)
    assert (result.verdict, "ends early" in result.why) == ("unknown", True)


def test_a_node_with_unrecorded_state_is_unknown(trace: Recorded, tmp_path: Path) -> None:
    node, at = find(trace, lambda record: record["record"] == "start" and record.get("term"))
    result = judged({**trace, node: trace[node][at:]}, tmp_path)
    assert result.verdict == "unknown"
    assert "starts with unrecorded state" in result.why


def test_a_node_that_lost_its_disk_is_followed(tmp_path: Path) -> None:

    def wiped(seed: int) -> RecordedWorld | None:
        world, _ = recorded("membership", seed, 3)
        return world if world.reached["wipe"] else None

    world = first_found(seeds_from(0), wiped)
    result = validate(world.write(tmp_path))
    assert result.verdict == "valid", result.why


# --- injected bugs ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", SHOWING)
def test_an_injected_bug_shows_in_a_trace(name: str, tmp_path: Path) -> None:

    def shown(seed: int) -> bool | None:
        with injected(BUGS[name]):
            world, _ = recorded("faults", seed, 3)
        return validate(world.write(tmp_path)).verdict == "invalid" or None

    assert first_found(seeds_from(0), shown)


def lease_read_after_a_failed_transfer() -> Recorded:
    world = RecordedWorld(3, lease_ms=500)
    world.elect(1)
    world.read(1, lease=True)
    world.transfer(1, 2)
    world.drop_all(1, 2)
    world.tick_all(world.election_ticks + world.heartbeat_ticks)
    world.read(1, lease=True)
    return loaded(world.lines)


def test_a_read_without_a_lease_shows_in_a_trace(tmp_path: Path) -> None:
    assert judged(lease_read_after_a_failed_transfer(), tmp_path).verdict == "valid"
    with injected(OBLIGATION_BUGS["lease-after-failed-transfer"]):
        result = judged(lease_read_after_a_failed_transfer(), tmp_path)
    assert result.verdict == "invalid"
    assert "serves a lease read after it has asked another server to take over" in result.why


def test_a_trace_without_clocks_is_valid(tmp_path: Path) -> None:
    """Releases up to 0.5.0 record neither time nor the target of a transfer."""
    trace = lease_read_after_a_failed_transfer()
    for records in trace.values():
        del records[0]["timing"]
        for record in records[1:]:
            record["aside"].pop("transferring_to", None)
            if record["event"]["type"] == "Tick":
                record["event"] = {"type": "Tick"}
    assert judged(trace, tmp_path).verdict == "valid"


# --- what a driver finishes after a crash ----------------------------------------------------------------------------


def test_a_log_reset_to_a_snapshot_is_valid(tmp_path: Path) -> None:
    """A node has received a snapshot whole, and is killed before its log begins there: the driver makes up for that
    before it starts the core (``telegraft.impl.node.disk.data_directory``)."""
    world = RecordedWorld(3)
    world.elect(1)
    world.isolate(3)
    world.propose(1, 5)
    world.settle([1, 2])
    world.compact(1)
    world.heal()
    world.unreachable(1, 3)
    member = world.members[3]
    for _ in range(10):
        world.tick(1, world.heartbeat_ticks)
        world.deliver_all(1, 3)
        if member.to_store:
            break
        world.deliver_all(3, 1)
    while member.to_store:
        world.store(3, report=False)
    (index,) = member.snapshots
    assert index > len(member.disk_entries)
    world.crash(3)
    member.disk_base, member.disk_entries = member.snapshots[index].base, list(world.committed[:index])
    world.restart(3)
    world.settle()
    world.tick_all(2)
    result = validate(world.write(tmp_path))
    assert result.verdict == "valid", result.why
    assert result.actions["Store"] == result.actions["Install"] == 1
