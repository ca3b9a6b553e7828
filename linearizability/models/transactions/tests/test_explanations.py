"""Checks that an explanation is small, and that a reader can verify it from what it shows."""

import json
import random
import re
from collections import Counter
from collections.abc import Iterator
from itertools import permutations
from pathlib import Path

import pytest

from linearizability import Operation, Verdict, check
from linearizability.command import Arguments, run
from linearizability.models import find
from linearizability.models.transactions.dependency_graph import case_analysis
from linearizability.models.transactions.levels import LEVELS
from linearizability.models.transactions.tests.brute_force import BASES, must_precede
from linearizability.models.transactions.tests.notation import checked, checked_registers, concurrent, history, write
from linearizability.models.transactions.tests.stores import as_registers, run_store, small_history, snapshot_history
from linearizability.tests.register_transactions import misread, simulate
from linearizability.verdict import AnomalyExample, Case, Dependency
from telegraft.dev.sizes import sized

RU, RC, MAV, RA, SI, SER = BASES

KINDS = {"list-append": list, "multi-register": as_registers}

EIGHT_APPENDS = " | ".join(f"x+{n}" for n in range(2, 10))
TWO_CASES = "x+1 y= z+1 | x+2 z= y+1"

both_kinds = pytest.mark.parametrize("checker", [checked, checked_registers])


@both_kinds
@pytest.mark.parametrize("reads", ["x= x=23456789", "x=23456789 x=", "x=2 x=23456789"])
@pytest.mark.parametrize("level", [RA, SI, "strict-serializable"])
def test_a_non_repeatable_read_is_told_as_such(checker, reads: str, level: str) -> None:
    result = checker(f"{EIGHT_APPENDS} | {reads}", level, "process")
    assert (result.anomaly, result.cycle) == ("non-repeatable-read", ())
    assert len(result.core) <= 3


def test_registers_without_a_level_get_the_same_explanation() -> None:
    result = check(find("multi-register"), as_registers(history("x+1 | x= y= x=1")))
    assert result.anomaly == "non-repeatable-read"
    assert result.labels[1] == "read 'x': null, read 'x': 1 (1 other step omitted)"


@pytest.mark.parametrize(
    ("text", "anomaly", "core"),
    [
        (f"{EIGHT_APPENDS} y+1 | x= y=1 | x=23456789", "G-single", [7, 8]),
        (f"y=1 {EIGHT_APPENDS} | x=23456789 y+1", "G1c", [0, 8]),
        (f"y+1 {EIGHT_APPENDS} y+2 | x=23456789 y=21", "G0", [0, 7, 8]),
        (f"a+1 c=1 | b+1 a=1 | c+1 b=1 | y=1 {EIGHT_APPENDS} | x=23456789 y+1", "G1c", [3, 11]),
    ],
)
def test_a_chain_of_appends_is_left_out(text: str, anomaly: str, core: list[int]) -> None:
    (example,) = (each for each in checked(text).examples if each.anomaly == anomaly)
    assert [op.index for op in example.core] == core


@both_kinds
def test_the_smallest_anomaly_leads_and_the_weakest_level_names_its_own(checker) -> None:
    result = checker("a+1 c=1 | b+1 a=1 | c+1 b=1 | x= y+1 | y= x+2")
    assert (list(result.anomalies), result.weakest_violated) == (["G2-item", "G1c"], RC)
    assert "the weakest level violated is read-committed (by G1c)" in result.reason


@both_kinds
def test_real_time_replaces_a_long_path_of_reads(checker) -> None:
    result = checker("a+1 | a=1 b+1 | b=1 c+1 | c=1 d+1 | d=1 a=", order="realtime")
    assert (result.anomaly, len(result.core), result.weakest_violated) == ("G-single-realtime", 2, SI)


def test_a_shortcut_adds_no_edge_that_the_level_allows() -> None:
    result = checked_registers("x+1 a+1 y= | a=1 b+1 | b=1 x+2 y+2 | y=2 x=1", MAV)
    assert (result.anomaly, [edge.kind for edge in result.cycle]) == ("OTV", ["wr", "wr", "ww"])


def test_a_later_refutation_is_preferred_if_it_is_smaller() -> None:
    text = "a+1 | a=1 b+1 | b=1 a+2 c+1 | c=1 d+1 | d=1 a=1 | " + TWO_CASES
    assert [op.index for op in checked_registers(text, SI).core] == [5, 6]


@both_kinds
def test_lost_updates_are_not_also_allowed_but_a_write_skew_beside_them_is(checker) -> None:
    lost = "a= a+1 | a= a+2 | b= b+1 | b= b+2"
    assert checker(lost, SI).allowed_anomalies == ()
    allowed = checker(f"{lost} | x= y+1 | y= x+2", SI).examples[-1]
    assert (allowed.anomaly, allowed.is_allowed, [op.index for op in allowed.core]) == ("G2-item", True, [4, 5])


def test_cases_cover_every_order_if_no_single_assumption_gives_a_cycle() -> None:
    # Each reader of x follows both writers of y, and each reader of y both writers of x.
    text = "x+1 a+1 | x+2 b+1 | y+1 c+1 | y+2 d+1 | x=1 c=1 d=1 | x=2 c=1 d=1 | y=1 a=1 b=1 | y=2 a=1 b=1"
    result = checked_registers(text, SER)
    assert "G-nonadjacent among 8 transactions, in each of 4 cases" in result.reason
    assumed = [assumed_pairs(case) for case in result.cases]
    assert assumed == [[x, y] for x in ((0, 1), (1, 0)) for y in ((2, 3), (3, 2))]


def test_an_argument_with_too_many_cases_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(case_analysis, "MAX_CASES", 1)
    result = checked_registers(TWO_CASES, SI)
    assert "among 2 transactions, in each of many cases" in result.reason
    assert [bool(case.cycle) for case in result.cases] == [True, False]


def test_many_steps_on_one_key_are_reduced_to_those_that_differ() -> None:
    reads = [["r", "x", list(range(size))] for size in [20] * 50 + [40] * 50]
    appends = [[["append", "x", n] for n in range(start, start + 20)] for start in (0, 20)]
    labels = check(find("list-append"), concurrent([*appends, reads])).labels
    assert "append 20 to 'x'" in labels[1]
    assert "[0, ..., 18, 19]; read 'x' -> [0, ..., 19, 20, ..., 38, 39]" in labels[2]
    assert labels[2].endswith("(96 other steps omitted)")


@pytest.mark.long
def test_every_output_shows_the_cases_and_only_the_steps_involved(tmp_path: Path, capsys) -> None:
    padding = [["r", f"idle{n}", None] for n in range(30)]
    steps = [[[f, key * 150, value] for f, key, value in op.output] for op in as_registers(history(TWO_CASES))]
    path = write(tmp_path / "h.jsonl", [padding + each + padding for each in steps])
    files = {name: tmp_path / name for name in ("out", "junit", "markdown")}
    run(Arguments(path, "multi-register", level=SI, explain=True, **files))

    texts = {name: file.read_text(encoding="utf-8") for name, file in files.items()}
    texts["out"] = texts["out"].partition('id="contradiction"')[2].partition("Plain text version")[0]
    for text in (capsys.readouterr().out, *texts.values()):
        assert "if T0 committed before T1" in text
        assert "if T1 committed before T0" in text
        assert "(60 other steps omitted)" in text
        assert not re.search("idle|…", text)

    run(Arguments(path, "multi-register", level=SI, explain=True, as_json=True))
    reported = json.loads(capsys.readouterr().out)
    assert [len(case["cycle"]) for case in reported["cases"]] == [2, 2]
    assert "idle" not in str(reported)


@pytest.mark.parametrize(
    ("checker", "text"),
    [
        (checked, "x+1 | x+2 | x=12 | x=2"),
        (checked, "x+1 | x=11"),
        (checked, "x+1 | x+2 | x=1 x=2"),
        (checked_registers, "x+1 | x+2 x=1"),
        (checked_registers, "x+1 | x=1 x+2 | x=1 x+3"),
    ],
)
def test_a_sentence_names_every_writer_that_its_example_shows(checker, text: str) -> None:
    examples = checker(text, SER).examples
    assert examples
    for example in examples:
        assert set(re.findall(r"T\d+", example.sentence)) == {f"T{op.index}" for op in example.core}


class Picture:
    """What the labels of an example show. A list that was read has only its visible elements."""

    def __init__(self, example: AnomalyExample, is_list: bool, level: str) -> None:
        self.is_list = is_list
        self.form = ("", "strong-session-", "strong-")[LEVELS[level].form]
        self.operations = {op.index: op for op in example.core}
        self.writers: dict[tuple[str, str], int] = {}
        self.reads: list[tuple[int, str, list[str]]] = []
        for index, label in example.labels.items():
            written = re.findall(r"write (\d+) (\d+)", label)
            written += [(key, value) for value, key in re.findall(r"append (\d+) to (\d+)", label)]
            self.writers |= dict.fromkeys(written, index)
            for key, values in re.findall(r"read (\d+)(?::| ->) (\[.*?\]|\d+|null)", label):
                self.reads.append((index, key, re.findall(r"\d+", values)))

    def written(self, writer: int, key: str) -> set[str]:
        return {value for (other, value), index in self.writers.items() if (index, other) == (writer, key)}

    def saw(self, writer: int, reader: int) -> bool:
        return any(index == reader and self.written(writer, key) & {*values} for index, key, values in self.reads)

    def is_before(self, earlier: int, later: int, assumed: list[tuple[int, int]]) -> bool:
        if (earlier, later) in assumed or self.saw(earlier, later):
            return True
        for reader, key, values in self.reads:
            first, second = self.written(earlier, key), self.written(later, key)
            if self.is_list and any(value in first and second - {*values[:at]} for at, value in enumerate(values)):
                return True
            is_visible = self.saw(earlier, reader) or self.precedes(earlier, reader)
            if not self.is_list and is_visible and first and second & {*values}:
                return True
        return self.precedes(earlier, later)

    def precedes(self, earlier: int, later: int) -> bool:
        return must_precede(self.operations[earlier], self.operations[later], self.form)

    def justifies(self, edge: Dependency, assumed: list[tuple[int, int]]) -> bool:
        source, target, kind, _ = edge
        if kind == "wr":
            return self.saw(source, target)
        if kind == "ww":
            are_rivals = any(self.written(source, key) and self.written(target, key) for key, _ in self.writers)
            return are_rivals and self.is_before(source, target, assumed)
        if kind == "rw":
            return any(
                self.is_list or not values or self.is_before(self.writers[key, values[0]], target, assumed)
                for reader, key, values in self.reads
                if reader == source and self.written(target, key) - {*values}
                if self.is_list or not values or (key, values[0]) in self.writers
            )
        return self.precedes(source, target)


def assumed_pairs(case: Case) -> list[tuple[int, int]]:
    return [(int(a), int(b)) for a, b in re.findall(r"T(\d+) committed before T(\d+)", case.assumption)]


def assert_is_verifiable(example: AnomalyExample, is_list: bool, level: str) -> None:
    picture = Picture(example, is_list, level)
    assert {int(index) for index in re.findall(r"T(\d+)", example.sentence)} <= picture.operations.keys()
    cases = example.cases or [Case("", example.cycle)]
    for case in cases:
        assert [edge.source for edge in case.cycle[1:] + case.cycle[:1]] == [edge.target for edge in case.cycle]
        assert [edge for edge in case.cycle if not picture.justifies(edge, assumed_pairs(case))] == []

    text = example.sentence + "".join(edge.sentence for case in cases for edge in case.cycle)
    assert {int(index) for index in re.findall(r"T(\d+)", text)} == picture.operations.keys()
    shown_keys = {key for key, _ in picture.writers} | {key for _, key, _ in picture.reads}
    assert shown_keys == set(re.findall(r"key (\d+)", text))

    assumptions = list(map(assumed_pairs, cases))
    writers = {writer for pairs in assumptions for pair in pairs for writer in pair}
    for order in permutations(writers) if len(writers) <= 6 else ():
        assert any(all(order.index(a) < order.index(b) for a, b in pairs) for pairs in assumptions)


def histories(seeds: range) -> Iterator[tuple[list[Operation], str]]:
    for seed in seeds:
        rng = random.Random(seed)
        yield small_history(seed), rng.choice(list(LEVELS))
        yield snapshot_history(seed), rng.choice(("", "strong-session-", "strong-")) + rng.choice((SI, SER))
        if seed % 10 == 0:
            yield run_store(seed, 60, RC, clients=4, keys=30, steps=10), rng.choice(list(LEVELS))
            yield run_store(seed, 100, SI, clients=6, keys=12, steps=4), rng.choice((SER, "strict-serializable"))


def verify(name: str, seeds: range) -> Counter[str]:
    """Assert the promises of explanations on seeded histories, and count what they contained."""
    seen: Counter[str] = Counter()
    for lists, level in histories(seeds):
        operations = KINDS[name](lists)
        model = find(name, level=level)
        result = check(model, operations, max_bytes=None)
        assert not result.anomalies.keys() & result.allowed_anomalies
        sizes = [len(example.core) for example in result.examples if not example.is_allowed]
        assert sizes == sorted(sizes)
        if result.cycle:
            assert f" {len(result.core)} transactions" in result.reason

        for example in result.examples:
            assert_is_verifiable(example, name == "list-append", level)
            if result.verdict is Verdict.INVALID:
                alone = check(model, model.excerpt(example.core, operations), max_bytes=None)
                is_violation = alone.verdict is Verdict.INVALID
                assert is_violation != example.is_allowed or list(alone.anomalies) == ["garbage-read"], example
                seen["allowed beside a violation"] += example.is_allowed
            seen["cases"] += bool(example.cases)
            seen["witnesses"] += 0 < len(example.cycle) < len(example.core)
    return seen


@pytest.mark.long
@pytest.mark.parametrize("name", KINDS)
def test_explanations_of_seeded_histories_can_be_verified_from_what_they_show(name: str) -> None:
    assert all(verify(name, range(sized(150, 1_500))).values())


@pytest.mark.long
def test_arguments_about_one_wrong_read_among_blind_writes_can_be_verified() -> None:
    most_cases = 0
    for seed in range(12):
        operations = misread(simulate(seed, 120, clients=12, keys=6), seed, 40)
        level = (SI, SER, f"strong-session-{SER}")[seed % 3]
        for example in check(find("multi-register", level=level), operations).examples:
            assert_is_verifiable(example, False, level)
            most_cases = max(most_cases, len(example.cases))
    assert most_cases > 2
