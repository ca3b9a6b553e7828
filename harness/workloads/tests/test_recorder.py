"""The recorder writes events immediately and in order, and rejects malformed histories."""

import io
import json
from datetime import datetime, timedelta
from typing import Any

import pytest

from linearizability.formats import jsonl
from telegraft.harness.workloads.recorder import MalformedHistory, Recorder


class Clock:
    def __init__(self) -> None:
        self.ns = 1_000

    def __call__(self) -> int:
        self.ns += 10
        return self.ns


def fresh() -> tuple[Recorder, io.BytesIO]:
    stream = io.BytesIO()
    return Recorder(stream, lanes=4, clock_ns=Clock()), stream


def lines(stream: io.BytesIO) -> list[dict[str, Any]]:
    return [json.loads(line) for line in stream.getvalue().splitlines()]


def test_records_have_dense_indices_and_times_that_never_go_back() -> None:
    recorder, stream = fresh()
    recorder.invoke(0, "read", {"after": 0})
    recorder.nemesis("kill", {"phase": "start"})
    recorder.leader(2, 5)
    recorder.complete(0, "ok", {"request": {"after": 0}, "reply": {"type": "messages"}})
    records = lines(stream)
    assert [record["index"] for record in records] == [0, 1, 2, 3]
    assert [record["time"] for record in records] == sorted(record["time"] for record in records)
    assert datetime.fromisoformat(records[0].pop("utc")).utcoffset() == timedelta(0)
    assert records[0] == {
        "index": 0,
        "time": records[0]["time"],
        "process": 0,
        "type": "invoke",
        "f": "read",
        "value": {"after": 0},
    }
    assert records[2]["process"] == "cluster"
    assert records[2]["value"] == {"node": 2, "term": 5}
    assert records[1]["process"] == "nemesis"


def test_every_record_is_in_the_stream_when_the_call_returns() -> None:
    recorder, stream = fresh()
    recorder.invoke(1, "send", {})
    assert stream.getvalue().endswith(b"\n")


def test_a_process_takes_a_new_number_after_an_unknown_outcome() -> None:
    recorder, _ = fresh()
    recorder.invoke(3, "send", {})
    assert recorder.complete(3, "info", {"error": "timeout"}) == 7
    with pytest.raises(MalformedHistory, match="use 7"):
        recorder.invoke(3, "send", {})
    recorder.invoke(7, "send", {})
    assert recorder.complete(7, "ok", {"reply": {"type": "posted"}}) == 7


def test_an_abandoned_operation_stays_pending() -> None:
    recorder, stream = fresh()
    recorder.invoke(0, "send", {})
    assert recorder.abandon(0) == 4
    assert [record["type"] for record in lines(stream)] == ["invoke"]
    assert recorder.tallies["send"].pending == 1
    with pytest.raises(MalformedHistory):
        recorder.invoke(0, "send", {})


def test_two_operations_of_one_process_at_a_time_are_refused() -> None:
    recorder, _ = fresh()
    recorder.invoke(0, "send", {})
    with pytest.raises(MalformedHistory, match="while its send is pending"):
        recorder.invoke(0, "read", {})


def test_a_completion_without_an_invocation_is_refused() -> None:
    recorder, _ = fresh()
    with pytest.raises(MalformedHistory, match="never invoked"):
        recorder.complete(0, "ok", {})
    with pytest.raises(MalformedHistory, match="never invoked"):
        recorder.abandon(0)


def test_tallies_count_outcomes_per_kind() -> None:
    recorder, _ = fresh()
    recorder.invoke(0, "send", {})
    recorder.complete(0, "ok", {"reply": {"type": "rejected"}})
    recorder.invoke(0, "send", {})
    recorder.complete(0, "fail", {"error": "no-leader"})
    recorder.invoke(0, "send", {})
    recorder.complete(0, "info", {"error": "timeout"})
    tally = recorder.tallies["send"]
    assert (tally.ok, tally.rejected, tally.fail, tally.unknown, tally.pending) == (1, 1, 1, 1, 0)
    assert recorder.operations_completed == 3


def test_the_end_of_a_run_is_marked_for_followers_of_the_history() -> None:
    recorder, stream = fresh()
    recorder.invoke(0, "read", {"after": 0})
    recorder.end()
    reader = jsonl.Reader("history.jsonl")
    for number, line in enumerate(stream.getvalue().decode().splitlines(keepends=True), 1):
        assert not reader.is_over
        reader.take(number, line)
    assert reader.is_over
    assert [op.outcome for op in reader.history().operations] == ["pending"]


def test_an_earlier_call_is_recorded_before_what_was_observed_during_it() -> None:
    stream = io.BytesIO()
    recorder = Recorder(stream, lanes=1, clock_ns=Clock())
    with recorder.deferring():
        began = recorder.now()
        recorder.leader(1, 1)
        ended = recorder.now()
        recorder.invoke(0, "read", {}, at=began)
        recorder.complete(0, "ok", {}, at=ended)
    written = map(json.loads, stream.getvalue().splitlines())
    assert [(record["index"], record["type"]) for record in written] == [(0, "invoke"), (1, "info"), (2, "ok")]
