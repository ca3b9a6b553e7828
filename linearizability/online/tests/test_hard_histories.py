"""With many clients and lost replies, the file is read during a search, and a monitor can end that search."""

import pytest

from linearizability import HistoryError, Operation, Verdict, check
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.models.queue.bounded_queue import BoundedQueue
from linearizability.models.register import Register
from linearizability.models.register.kv import WholeKeyValue
from linearizability.models.tests.monitor_support import sequential
from linearizability.online import check_scheduler
from linearizability.online.follow import StopReason, follow
from linearizability.online.tests.recordings import Recording, drawn, lines_of
from telegraft.dev.sizes import sampled
from telegraft.harness.bench.histories.concurrent_clients import Shape, json_lines
from telegraft.harness.bench.histories.violations import MODELS, with_violation

HARD = Shape(700, clients=20, unknown=0.02)


def written(name, shape):
    """The lines of a valid history, and those of a violation with one more call."""
    valid, last = with_violation(name, shape)
    after = Operation(10**6, 10**6, last[-1].ret + 1, None, last[-1].input)
    lines = json_lines([*valid, *last, after])[:-1]
    return lines[: 2 * len(valid)], lines[2 * len(valid) :]


class Busy(Recording):
    """A recording whose clock advances at every read. ``late`` is written after many reads without a sleep."""

    def __init__(self, path, early, late):
        super().__init__(path, ["".join(early)])
        self.late, self.clock_reads = "".join(late), 0

    def clock(self):
        self.clock_reads += 1
        self.now_s += 0.001
        if self.clock_reads == 1_000:
            with self.path.open("a") as file:
                file.write(self.late)
        return self.now_s

    def sleep(self, seconds):
        assert self.pieces, "the search has ended by itself"
        super().sleep(seconds)


@pytest.mark.long
def test_a_violation_ends_a_search_that_is_under_way(tmp_path):
    busy = Busy(tmp_path / "history.jsonl", *written("bank", HARD))
    _, result, end = follow(find("bank"), busy.path, clock=busy.clock, sleep=busy.sleep)
    assert (end, result.verdict, result.partitions[0].method) == (StopReason.VIOLATION, Verdict.INVALID, "monitor")
    assert result.core[-1].index == 2 * HARD.operations
    assert busy.clock_reads < 1_700  # two readings at most, and two attempts at a better reason


def test_a_malformed_line_is_reported_during_a_search(tmp_path):
    busy = Busy(tmp_path / "history.jsonl", written("bank", HARD)[0], ["{broken\n", "{}\n"])
    with pytest.raises(HistoryError, match=f"line {2 * HARD.operations + 1}"):
        busy.followed(find("bank"))


@pytest.mark.long
@pytest.mark.parametrize("name", ["cas-register", "mutex", "unordered-queue"])
def test_lines_read_during_a_search_are_checked_after_it(name, tmp_path, monkeypatch):
    """Without monitors, and with a line more at every look at the clock."""
    monkeypatch.setattr("linearizability.online.partitions.monitor_of", lambda model: None)
    valid, last = written(name, Shape(300, clients=3, unknown=0.0))
    recording = Recording(tmp_path / "history.jsonl", [*valid, *last, *[""] * 1_000])

    def clock():
        if recording.written < len(valid) + len(last):
            recording.sleep(1)
        else:
            recording.now_s += recording.step_s
        return recording.now_s

    _, result, end = follow(find(name), recording.path, clock=clock, sleep=recording.sleep)
    assert (end, result.verdict) == (StopReason.VIOLATION, Verdict.INVALID)
    assert result.core[-1].index >= len(valid)


@pytest.mark.long
@sampled("kv", "stack")
@pytest.mark.parametrize("name", MODELS)
def test_every_model_stops_at_a_plain_violation(name, tmp_path, monkeypatch):
    # The clock stands still, so no timeout ends the search for a better reason.
    monkeypatch.setattr(check_scheduler, "MAX_RECHECK_CONFIGURATIONS", 4_000)
    valid, last = written(name, HARD)
    recording = Recording(tmp_path / "history.jsonl", ["".join(valid + last)])
    _, result, end = follow(find(name), recording.path, clock=recording.clock, sleep=recording.sleep)
    assert (end, result.verdict) == (StopReason.VIOLATION, Verdict.INVALID)
    assert len(result.core) <= 4
    assert result.core[-1].index >= len(valid)


@pytest.mark.long
@pytest.mark.parametrize("name", MODELS)
def test_a_full_check_finds_a_plain_violation_in_every_model(name):
    valid, last = with_violation(name, HARD)
    result = check(find(name), valid + last, max_configurations=300_000)
    assert result.verdict is Verdict.INVALID
    assert len(result.core) <= 4
    assert max(op.index for op in result.core) >= len(valid)


def followed(model, calls, tmp_path, **options):
    """These calls one after the other, and the beginning of one more."""
    lines = json_lines(sequential(*calls, calls[-1]))[:-1]
    recording = Recording(tmp_path / "history.jsonl", ["".join(lines), "", ""])
    return follow(model, recording.path, clock=recording.clock, sleep=recording.sleep, **options)[1]


@pytest.mark.parametrize("short", [0, check_scheduler.MAX_RECHECK_OPERATIONS])
def test_states_and_order_are_reported_although_a_monitor_was_first(short, tmp_path, monkeypatch):
    monkeypatch.setattr(check_scheduler, "MAX_RECHECK_OPERATIONS", short)
    result = followed(find("register"), [*(("write", n, None) for n in range(200)), ("read", None, 198)], tmp_path)
    assert (result.states, len(result.explained_order), result.offending.index) == ((199,), 200, 400)


class OneEntry(WholeKeyValue):
    def step(self, state, input, output):
        return super().step(() if input[0] == "put" else state, input, output)

    def leads_to(self, state, read):
        return True


class OtherVerbs(BoundedQueue):
    puts, takes = "put", "get"


class WithAnAttribute(Register):
    monitor = "of mine"


@pytest.mark.parametrize(
    ("model", "calls"),
    [
        (BoundedQueue(), [("capacity", None, 0), ("enqueue", 1, False), ("dequeue", None, None)]),
        (OneEntry(), [("put", ["a", "1"], None), ("put", ["b", "2"], None), ("get", "a", ""), ("get", "b", "2")]),
        (OtherVerbs(), [("put", 1, None), ("put", 2, False), ("get", None, 1), ("get", None, None)]),
        (WithAnAttribute(), [("write", 1, None), ("read", None, 1)]),
    ],
)
def test_no_false_alarm_where_the_rules_are_unusual(model, calls, tmp_path):
    assert followed(model, calls, tmp_path).verdict is Verdict.VALID


def test_an_initial_value_of_many_keys_is_taken_apart_once(tmp_path, monkeypatch):
    model, request = find("kv"), []
    projections = model.projections
    monkeypatch.setattr(model, "projections", lambda op: request.append(op) or projections(op))
    initial = {f"k{n}": str(n) for n in range(100)}
    calls = [("get", f"k{n}", str(n) if n < 100 else "") for n in range(200)]
    assert followed(model, calls, tmp_path, initial=initial).verdict is Verdict.VALID
    assert len(request) < 1_000


def test_every_key_has_the_initial_value(tmp_path):
    calls = [("read", [key, None], [key, 7]) for key in (1, True, "a", 1)]
    assert followed(Keyed(find("register"), "0"), calls, tmp_path, initial=7).verdict is Verdict.VALID


@pytest.mark.parametrize("name", ["sparse-log", "joined-logs", "group-log"])
def test_a_stale_read_of_a_log_ends_the_following_without_a_check(name, tmp_path, monkeypatch):
    monkeypatch.setattr(check_scheduler, "MAX_RECHECK_OPERATIONS", 0)
    monkeypatch.setattr(check_scheduler, "PAUSE_S", 1e9)
    monkeypatch.setattr(check_scheduler, "EXPLANATION_TIMEOUT_S", 0.0)
    valid, (stale,) = with_violation(name, Shape(600, clients=20, unknown=0.05))
    lines = json_lines([*valid, stale, Operation(10**6, 10**6, stale.ret + 1, None, stale.input)])[:-1]
    recording = Recording(tmp_path / "history.jsonl", ["".join(lines[:-3]), "", "".join(lines[-3:]), "", ""])
    _, result, end = follow(find(name), recording.path, clock=recording.clock, sleep=recording.sleep)
    assert (end, result.verdict, result.core[-1].index) == (StopReason.VIOLATION, Verdict.INVALID, 2 * len(valid))


def test_every_key_has_the_initial_value_when_a_partition_is_rechecked(tmp_path, monkeypatch):
    """``Recheck`` takes over where too many orders are possible."""

    def too_many_orders(self):
        raise OverflowError

    monkeypatch.setattr("linearizability.online.incremental_check.IncrementalCheck.is_violated", too_many_orders)
    calls = [("read", [key, None], [key, 7]) for key in ("a", "b", "a", "b")]
    assert followed(Keyed(find("register"), "0"), calls, tmp_path, initial=7).verdict is Verdict.VALID


@pytest.mark.long
@pytest.mark.parametrize("name", ["cas-register", "kv", "bounded-queue", "mutex"])
def test_a_recheck_stops_at_the_same_line_as_an_incremental_check(name, tmp_path, monkeypatch):
    def too_many_orders(self):
        raise OverflowError

    def outcome(seed):
        recording = Recording(tmp_path / "history.jsonl", lines_of(drawn(name, seed)))
        return *recording.followed(find(name)), recording.written

    monkeypatch.setattr("linearizability.online.partitions.monitor_of", lambda model: None)
    expected = [outcome(seed) for seed in range(30)]
    monkeypatch.setattr("linearizability.online.incremental_check.IncrementalCheck.is_violated", too_many_orders)
    assert [outcome(seed) for seed in range(30)] == expected
    assert {StopReason.VIOLATION, StopReason.MARK} == {reason for _, reason, _ in expected}
