"""Each part of a split log is one run of the model, and all parts share the kills."""

import itertools
import random
from collections import Counter, namedtuple

import pytest

from telegraft.model_checks.conformance.program_logs import lost_lines
from telegraft.model_checks.conformance.program_logs import model as model_module
from telegraft.model_checks.conformance.program_logs.lost_lines import Kill, LostLines
from telegraft.model_checks.conformance.program_logs.tests.test_lost_lines import check
from telegraft.spec.language import Always

NEXT = {
    "new": {"Begin": "open", "Restart": "new"},
    "open": {"Write": "dirty", "Restart": "failed", "Flush": "open"},
    "dirty": {"Sync": "durable", "Reply": "hasty", "Restart": "failed"},
    "durable": {"Commit": "done", "Restart": "durable"},
    "failed": {"Abort": "done", "Restart": "failed"},
    "hasty": {"Restart": "lost"},
    "lost": {},
    "done": {},
}
COMMIT = ("Begin", "Write", "Sync", "Commit")


class Transaction:
    SPLIT_BY = "tx"
    calls = 0

    def initial(self, constants):
        yield "new"

    def actions(self, constants, state):
        self.calls += 1
        return list(NEXT[state])

    def step(self, constants, state, action):
        return NEXT[state][action]

    def properties(self, constants):
        yield Always("nothing is lost", "test", lambda c, state: state != "lost")

    def within(self, constants, state):
        return None


def lines(text):
    return [dict(zip(("action", "tx"), word.split(":"), strict=False)) for word in text.split()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("log", "kills", "expected"),
    [
        ("Begin:a Begin:b Write:b Write:a", [], ("valid", None, None)),
        ("Begin:a Write:b Commit:a", [], ("invalid", 2, "b")),
        ("Restart Begin:a Begin:b Restart Abort:a Abort:b Restart", [], ("valid", None, None)),
        ("Begin:a Restart Write:a", [], ("invalid", 3, "a")),
        ("Restart Begin:a Abort:a", [], ("invalid", 3, "a")),
        ("Begin:a Write:a Reply:a Begin:b Restart", [], ("invalid", 5, "a")),
        ("Begin:a Write:a Flush Sync:a", [], ("unknown", 3, "a")),
        ("Begin:a Write:a Flush Sync:a Sync:b", [], ("invalid", 5, "b")),
        ("Begin:a Commit", [], ("unknown", 2, None)),
        ("Begin:a Begin:b Write Write:b", [], ("unknown", 3, None)),
        ("Begin:a Write:_", [], ("unknown", 2, None)),
        ("Begin Write", [], ("unknown", None, None)),
        ("Begin Begin", [], ("unknown", None, None)),
        ("Begin:a Begin:b Sync:a Write:b", [(2, 2)], ("unknown", 3, "a")),
        ("Begin:a Begin:b Sync:a Sync:b", [(2, 2)], ("invalid", 4, "b")),
        ("Begin:a Begin:b Sync:a Sync:b", [(2, 2), (1, 1)], ("unknown", 3, "a")),
        ("Begin:a Begin:b Sync:a Sync:b", [(2, 2), (0, 0)], ("invalid", 4, "b")),
        ("Restart Begin:a Begin:b Abort:a Abort:b", [(3, 3)], ("unknown", 4, "a")),
    ],
)
def test_verdict(tmp_path, log, kills, expected):
    result = check(tmp_path, lines(log), [Kill("n1", *each) for each in kills], Transaction())
    assert (result.verdict, result.line, result.part) == expected


def test_spellings_of_an_identifier_are_one_part(tmp_path):
    records = [
        {"action": "Begin", "tx": 7},
        {"action": "Write", "TX": "7"},
        {"action": "Sync", "args": {"tx": 7.0}},
        {"action": "Restart", "tx": None},
        {"action": "Commit(tx=7)"},
    ]
    result = check(tmp_path, records, model=Transaction())
    assert result.reason == "all 5 steps follow the model, in 1 part by tx"
    assert not result.ignored_keys


@pytest.mark.parametrize(
    ("one", "other", "parts"), [({"a": 1, "b": 2}, {"b": 2, "a": 1}, 1), (7.25, 7.5, 2)], ids=["objects", "fractions"]
)
def test_identifiers_are_compared_by_value(tmp_path, one, other, parts):
    records = [{"action": "Begin", "tx": one}, {"action": "Begin", "tx": other}]
    assert check(tmp_path, records, model=Transaction()).parts == parts


def test_line_that_lacks_its_field_hides_no_earlier_violation(tmp_path):
    assert check(tmp_path, lines("Begin:a Sync:a Sync"), model=Transaction()).verdict == "invalid"


def test_search_for_lost_lines_may_do_more_work_in_a_longer_log(tmp_path, monkeypatch):
    monkeypatch.setattr(lost_lines, "BASE_WORK", 20)
    records = lines(f"Begin:a Sync:a {'Restart:a ' * 50} Begin:a")
    result = check(tmp_path, records, [Kill("n1", 1, 1)], Transaction())
    assert (result.verdict, result.line) == ("invalid", 53)


def test_part_that_finds_too_few_kills_takes_none():
    lost = LostLines([], None, ())
    assert not lost.reserve((frozenset({0}), frozenset({0})))
    assert lost.reserve((frozenset({0}),))


@pytest.mark.parametrize(("first", "verdict"), [("Begin:a", "unknown"), ("Sync:a", "invalid")])
def test_torn_line_hides_no_earlier_violation(tmp_path, first, verdict):
    assert check(tmp_path, [*lines(first), '{"act'], model=Transaction()).verdict == verdict


def test_restarts_cost_nothing_in_parts_that_have_ended(tmp_path):
    model = Transaction()
    records = lines(" ".join(f"Begin:{tx} Restart Abort:{tx}" for tx in range(300)))
    assert check(tmp_path, records, model=model).verdict == "valid"
    assert model.calls < 3 * len(records)


@pytest.mark.long
def test_kills_excuse_a_log_exactly_if_each_missing_line_has_its_own(tmp_path):
    verdicts = Counter()
    for seed in range(60):
        draw = random.Random(seed)
        remaining = {tx: list(COMMIT) for tx in "abc"}
        records = []
        previous = Counter()
        dropped = Counter()
        gaps = []
        for tx in draw.sample("abc" * len(COMMIT), 3 * len(COMMIT)):
            name = remaining[tx].pop(0)
            if draw.random() < 0.25:
                dropped[tx] += 1
                continue
            gaps += [(previous[tx], len(records))] * dropped.pop(tx, 0)
            records.append({"action": name, "tx": tx})
            previous[tx] = len(records)

        kills = [Kill("n", first, first + draw.randrange(3)) for first in draw.choices(range(8), k=4)]
        is_excused = any(
            all(one.first_line <= end and one.last_line >= start for one, (start, end) in zip(order, gaps, strict=True))
            for order in itertools.permutations(kills, len(gaps))
        )
        verdict = check(tmp_path, records, kills, Transaction()).verdict
        assert verdict == ("valid" if not gaps else "unknown" if is_excused else "invalid"), seed
        verdicts[verdict] += 1
    assert len(verdicts) == 3


Open = namedtuple("Open", "tx")
Ship = namedtuple("Ship", "tx")
Close = namedtuple("Close", "code")


class Order(Transaction):
    """Only the order a can be shipped."""

    def initial(self, constants):
        yield 0

    def actions(self, constants, state):
        return [[Open(tx) for tx in "abc"], ["Pay"], [Ship("a"), Close(1)], []][state]

    def step(self, constants, state, action):
        return state + 1


@pytest.mark.parametrize("surveyed", [0, 1, 100])
@pytest.mark.parametrize(
    ("action", "arguments", "expected"),
    [("Ship", {}, ("invalid", 6, "b")), ("Close", {"code": 1}, ("valid", None, None))],
)
def test_the_field_is_an_argument_of_just_the_actions_that_have_it_even_if_the_survey_missed_them(
    tmp_path, monkeypatch, surveyed, action, arguments, expected
):
    monkeypatch.setattr(model_module, "SURVEYED_STATES", surveyed)
    steps = [("Open", {}), ("Pay", {}), (action, arguments)]
    records = [{"action": name, "args": {**given, "tx": tx}} for tx in "abc" for name, given in steps]

    result = check(tmp_path, records, model=Order())
    assert (result.verdict, result.line, result.part) == expected
    assert check(tmp_path, records[:3], model=Order()).verdict == "valid"
