"""Many clients and lost answers: the history is read on during a search, and a monitor ends that search."""

import pytest

from harness.bench.following import lines_of
from harness.bench.long_histories import Shape
from harness.bench.violations import MODELS, violated
from linearizability import HistoryError, Operation, Verdict, check
from linearizability.follow import End, follow
from linearizability.models import find
from linearizability.tests.test_follow import Recording

HARD = Shape(700, clients=20, unknown=0.02)


def written(name, shape):
    """The lines of a valid history, and those of a violation with one more call."""
    valid, last = violated(name, shape)
    after = Operation(10**6, 10**6, last[-1].ret + 1, None, last[-1].input)
    lines = lines_of([*valid, *last, after])[:-1]
    return lines[: 2 * len(valid)], lines[2 * len(valid) :]


class Busy(Recording):
    """Time passes whenever somebody looks at the clock. ``late`` is written after many looks without a sleep."""

    def __init__(self, path, early, late):
        super().__init__(path, ["".join(early)])
        self.late, self.looks = "".join(late), 0

    def clock(self):
        self.looks += 1
        self.now_s += 0.001
        if self.looks == 1_000:
            with self.path.open("a") as file:
                file.write(self.late)
        return self.now_s

    def sleep(self, seconds):
        assert self.pieces, "the search has ended by itself"
        super().sleep(seconds)


def test_a_violation_ends_a_search_that_is_under_way(tmp_path):
    busy = Busy(tmp_path / "history.jsonl", *written("bank", HARD))
    _, result, end = follow(find("bank"), busy.path, clock=busy.clock, sleep=busy.sleep)
    assert (end, result.verdict, result.partitions[0].method) == (End.VIOLATION, Verdict.INVALID, "monitor")
    assert result.core[-1].index == 2 * HARD.operations
    assert busy.looks < 1_300  # two readings at most


def test_a_damaged_line_is_told_also_during_a_search(tmp_path):
    busy = Busy(tmp_path / "history.jsonl", written("bank", HARD)[0], ["{broken\n", "{}\n"])
    with pytest.raises(HistoryError, match=f"line {2 * HARD.operations + 1}"):
        busy.followed(find("bank"))


@pytest.mark.parametrize("name", ["cas-register", "mutex", "unordered-queue"])
def test_what_is_read_during_a_search_is_checked_after_it(name, tmp_path, monkeypatch):
    """Without monitors, and with a line more at every look at the clock."""
    monkeypatch.setattr("linearizability.monitors.following.monitor_of", lambda model: None)
    valid, last = written(name, Shape(300, clients=3, unknown=0.0))
    recording = Recording(tmp_path / "history.jsonl", [*valid, *last, *[""] * 10**5])

    def clock():
        recording.sleep(1)
        return recording.now_s

    _, result, end = follow(find(name), recording.path, clock=clock, sleep=recording.sleep)
    assert (end, result.verdict) == (End.VIOLATION, Verdict.INVALID)
    assert result.core[-1].index >= len(valid)


@pytest.mark.long
@pytest.mark.parametrize("name", MODELS)
def test_every_model_stops_at_a_plain_violation(name, tmp_path):
    valid, last = written(name, HARD)
    recording = Recording(tmp_path / "history.jsonl", ["".join(valid + last)])
    _, result, end = follow(find(name), recording.path, clock=recording.clock, sleep=recording.sleep)
    assert (end, result.verdict) == (End.VIOLATION, Verdict.INVALID)
    assert len(result.core) <= 4
    assert result.core[-1].index >= len(valid)


@pytest.mark.long
@pytest.mark.parametrize("name", MODELS)
def test_a_check_finds_it_too(name):
    valid, last = violated(name, HARD)
    result = check(find(name), valid + last, max_configurations=300_000)
    assert result.verdict is Verdict.INVALID
    assert len(result.core) <= 4
    assert max(op.index for op in result.core) >= len(valid)
