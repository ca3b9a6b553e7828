"""EDN is read exactly or refused by its line; a Jepsen history means what the same JSON lines mean."""

import json
import random
import re
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from linearizability import HistoryError, Operation, Outcome, Verdict, check, formats
from linearizability.formats.edn import Scanner
from linearizability.formats.edn_values import Symbol
from linearizability.history import UNKNOWN
from linearizability.models import find
from linearizability.tests.histories import SUBJECTS, draw
from linearizability.values import Keyword, Tagged, equal, value_key


def values(text: str) -> list[Any]:
    scanner = Scanner("x.edn")
    found = [value for n, line in enumerate(text.splitlines(keepends=True), 1) for _, value in scanner.take(n, line)]
    scanner.finish()
    return found


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("nil", None),
        ("true", True),
        ("-17", -17),
        ("0x7f10", 0x7F10),
        ("-0XFFN", -255),
        ("017", 15),
        ("2r101", 5),
        ("36rZZ", 1295),
        ("34/2", 17),
        ("##Inf", float("inf")),
        ("\\o101", "A"),
        ('"\\101"', "A"),
        ('"\\ud83d\\ude00"', "\U0001f600"),
        ('"\\ud83d"', "\ud83d"),
        ('#"a\\d"', Tagged("pattern", "a\\d")),
        ("#<Object java.lang.Object@1f>", Symbol("#<Object java.lang.Object@1f>")),
        ("#'clojure.core/inc", Symbol("#'clojure.core/inc")),
        ("#:a{:b 1 :c/d 2 :_/e 3}", {"a/b": 1, "c/d": 2, "e": 3}),
        ('#object[a.B 0x7f "x"]', Tagged("object", (Symbol("a.B"), 127, "x"))),
        ("+1N", 1),
        ("1.5e3", 1500.0),
        ("1.50M", Decimal("1.50")),
        ("1/3", Fraction(1, 3)),
        ("##-Inf", float("-inf")),
        ('"a\\n\\"b\\u00e9"', 'a\n"bé'),
        ('"two\nlines ; no comment"', "two\nlines ; no comment"),
        ("\\a", "a"),
        ("\\newline", "\n"),
        (":a.b/c", Keyword("a.b/c")),
        ("a-symbol", Symbol("a-symbol")),
        ('{:a [1, 2] "b" (3)}', {"a": (1, 2), "b": (3,)}),
        ("#{1 [2 3] :x}", frozenset({1, (2, 3), Keyword("x")})),
        ('{:a 1 "a" 2 :b 3}', {Keyword("a"): 1, "a": 2, "b": 3}),
        ("{:a #_ #_ 1 2 3} ; the rest", {"a": 3}),
        ('#inst "2020-01-01" ', Tagged("inst", "2020-01-01")),
        ("#a/b #c [1]", Tagged("a/b", Tagged("c", (1,)))),
    ],
)
def test_edn_values_are_parsed(text: str, value: Any) -> None:
    read = values(f"0\n{text}\n")
    assert read == [0, value]
    assert type(read[1]) is type(value)


MEMBERS = [
    "0", "false", "1", "true", "[1]", "[true]", ":a", '"a"', "{:a 1}", "{:a true}", "{:a [{:b #{{}}}]}", "{}", "#{}",
    "#{{:a 1}}", "[{:a 1}]", "{{:a 1} {:b 2}}", "{[1 2] 3}", "#point {:x 1}", "#{0 false}", "{1 :a true :a}",
]  # fmt: skip
"""Values that all differ."""


def test_any_value_is_an_element_or_a_key() -> None:
    for seed in range(50):
        rng = random.Random(seed)
        members = rng.sample(MEMBERS, rng.randrange(1, 12))
        _, as_set, as_map, alone = values(
            f"0 #{{{' '.join(members)}}} {{{' 7 '.join(members)} 7}} [{' '.join(members)}]"
        )
        assert set(map(value_key, as_set)) == set(map(value_key, alone)), members
        assert len(as_set) == len(as_map) == len(members), members
        members.reverse()
        assert equal(values(f"0 #{{{' '.join(members)}}} {{{' 7 '.join(members)} 7}}")[1:], [as_set, as_map]), members


@pytest.mark.parametrize(
    ("added", "read", "verdict"),
    [
        (["{:id 1}", "{:id 2 :tags [{}]}"], "#{{:tags [{}] :id 2} {:id 1}}", Verdict.VALID),
        (["{:id 1}", "{:id 2}"], "#{{:id 1}}", Verdict.INVALID),
        (["{:id 1}"], "#{{:id true}}", Verdict.INVALID),
        (["0", "false"], "#{false 0}", Verdict.VALID),
        (["0"], "#{false 0}", Verdict.INVALID),
        (["{{:a 1} #{{:b 2}}}"], "#{{{:a 1} #{{:b 2}}}}", Verdict.VALID),
    ],
)
def test_a_set_of_collections_is_checked(added: list[str], read: str, verdict: Verdict, tmp_path: Path) -> None:
    path, record = tmp_path / "history.edn", "{{:process 0 :type :{} :f :{} :value {}}}\n".format
    calls = [*(("add", element, "nil") for element in added), ("read", "nil", read)]
    path.write_text("".join(record("invoke", f, request) + record("ok", f, reply) for f, request, reply in calls))
    assert check(find("set"), formats.read(path).operations).verdict is verdict


def test_records_are_read_in_sequence_or_from_one_vector() -> None:
    assert (
        values("{:a 1}\n\n{:a 2} {:a 3}")
        == values("; all\n[{:a 1}\n {:a\n 2},{:a 3}\n]\n")
        == [{"a": n} for n in (1, 2, 3)]
    )


def written(value: Any) -> str:
    """A value as EDN, by other means than the reader."""
    if value is None or isinstance(value, bool):
        return {None: "nil", True: "true", False: "false"}[value]
    if isinstance(value, str):
        return json.dumps(value)
    if isinstance(value, tuple):
        return "[" + "\n".join(map(written, value)) + "]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{written(k)} {written(v)}" for k, v in value.items()) + "}"
    return repr(value)


scalars = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False)
texts = st.text(st.characters(exclude_categories=["Cs"], max_codepoint=0xFFFF))
trees = st.recursive(
    scalars
    | texts
    | st.from_regex(r"[a-z][a-z0-9-]{0,5}", fullmatch=True, alphabet=st.characters(max_codepoint=127))
    .filter(lambda n: n != "nil")
    .map(Keyword),
    lambda inner: st.lists(inner, max_size=4).map(tuple) | st.dictionaries(texts, inner, max_size=4),
    max_leaves=20,
)


@pytest.mark.long
@given(trees)
def test_values_round_trip(value: Any) -> None:
    assert values(f"[0 {written(value)}]") == [0, value]


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("0\n}", 2, "'}' closes nothing"),
        ("0\n{:a 1]", 2, "']' does not match the '{' of line 2"),
        ('0\n"on\ntwo lines" }', 3, "'}' closes nothing"),
        ("0\n{:a\n1", 2, "the record that begins here is incomplete"),
        ('0\n{:a "1', 2, "the record that begins here is incomplete"),
        ('"a\nb"\n{:a', 3, "the record that begins here is incomplete"),
        ("[0\n1", 0, "the vector of records is not closed"),
        ("[0]\n1", 2, "unexpected text after the vector"),
        ("0\n{:a}", 2, "a key without a value"),
        ("0\n{:a 1 :a 2}", 2, "a map holds a key twice"),
        ("0\n{[1] 1 (1) 2}", 2, "a map holds a key twice"),
        ("0\n#{1 1.0}", 2, "a set holds an element twice"),
        ("0\n#{{:a 1 :b 2} {:b 2 :a 1}}", 2, "a set holds an element twice"),
        ("0\n" + "(" * 101, 2, "nested more than 100 deep"),
        ("0\n1x", 2, "not a number: '1x'"),
        ("0\n1/0", 2, "not a number: '1/0'"),
        ("0\n08", 2, "not a number: '08'"),
        ("0\n1_000", 2, "not a number: '1_000'"),
        ("0\n2r2", 2, "not a number: '2r2'"),
        ("0\n" + "9" * 5000, 2, "not a number"),
        ("0\n^{:a 1} b", 2, "not EDN: '^{:a 1} b'"),
        ("0\n@a", 2, "not EDN: '@a'"),
        ('0\n"\\q"', 2, "a string has the escape"),
        ("0\n\\nonesuch", 2, "unknown character"),
        ("0\n::a", 2, "not a keyword"),
    ],
)
def test_invalid_edn_is_rejected(text: str, line: int, message: str) -> None:
    with pytest.raises(HistoryError) as caught:
        values(text)
    assert (caught.value.line, caught.value.source) == (line, "x.edn")
    assert message in caught.value.fault
    assert caught.value.advice


KNOSSOS = """; an old history: no times, no indices
[{:process 0, :type :invoke, :f :cas, :value [0 1]}
 {:process 1, :type :invoke, :f :read}
 {:process :nemesis, :type :info, :f :start, :value "cut off n1"}
 {:process 0, :type :fail, :f :cas, :value [0 1]}
 {:process 1, :type :ok, :f :read, :value nil},
 #jepsen.history.Op{:process 2, :type :invoke, :f :write,
                    :value 4}
 {:process 3, :type :invoke, :f :write, :value 5}
 {:process 2, :type :info, :f :write, :value 4, :error :timed-out}]
"""


def test_a_history_without_times_is_ordered_by_its_records(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    path.write_text(KNOSSOS)
    history = formats.read(path)
    assert (history.format, history.counts_lines) == ("edn", True)
    assert [(op.index, op.process, op.call, op.ret, op.input, op.output, op.outcome) for op in history.operations] == [
        (1, 1, 1, 4, ("read", None), None, Outcome.OK),
        (5, 2, 5, None, ("write", 4), UNKNOWN, Outcome.UNKNOWN),
        (6, 3, 6, None, ("write", 5), UNKNOWN, Outcome.PENDING),
    ]
    assert [op.index for op in history.failed] == [0]
    assert [(r.process, r.f, r.value, r.line) for r in history.faults] == [("nemesis", "start", "cut off n1", 4)]
    assert history.records == 8


JEPSEN = """{:type :invoke, :f :write, :value 1, :process 0, :time 10, :index 0}
{:type :ok, :f :write, :value 1, :process 0, :time 30, :index 1}
{:type :invoke, :f :read, :value nil, :process 1, :time 29, :index 2}
{:type :info, :f :kill, :value #{:n1}, :process :nemesis, :time 31, :index 3}
{:type :ok, :f :read, :value nil, :process 1, :time 40, :index 4}
"""


def test_recorded_times_override_the_order_of_lines(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    path.write_text(JEPSEN)
    history = formats.read(path, "edn")
    assert [(op.index, op.call, op.ret) for op in history.operations] == [(0, 10, 30), (2, 29, 40)]
    assert history.faults[0].value == frozenset({Keyword("n1")})
    assert check(find("register"), history.operations).verdict is Verdict.VALID
    path.write_text(JEPSEN.replace(":time 29", ":time 31"))
    assert check(find("register"), formats.read(path).operations).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    ("record", "message"),
    [
        ("[1 2]", "a record is a map, and this is [1, 2]"),
        ("{:type :ok, :f :read}", "the record has no :process"),
        ("{:type :okay, :f :write, :process 0, :time 1, :index 1}", ":type is :okay"),
        ("{:type 1, :f :write, :process 0, :time 1, :index 1}", ":type is 1"),
        ("{:type :ok, :f nil, :process 0, :time 1, :index 1}", ":f is nil"),
        ("{:type :ok, :f :write, :process nil, :time 1, :index 1}", ":process is nil"),
        ("{:type :ok, :f :write, :process true, :time 1, :index 1}", ":process is true"),
        ("{:type :ok, :f :write, :process :other, :time 1, :index 1}", ":process is :other"),
        ("{:type :ok, :f :write, :process 0, :index 1}", "the record has no :time"),
        ("{:type :ok, :f :write, :process 0, :time 1}", "the record has no :index"),
        ("{:type :ok, :f :write, :process 0, :time 1.5, :index 1}", ":time is 1.5"),
        ("{:type :ok, :f :write, :process 0, :time -1, :index 1}", "the record has no :time"),
        ("{:type :ok, :f :write, :process 0, :time -2, :index 1}", ":time is -2"),
        ("{:type :ok, :f :write, :process 0, :time 1, :index 1, :value #{2 2}}", "a set holds an element twice"),
        ("{:type :ok, :f :write, :process 0, :time 1, :index 1, :key 08}", "not a number: '08'"),
        ('{:type :ok, :f :write, :process 0, :time 1, :index 1, "value" 08}', "not a number: '08'"),
        ("{:type :ok, :f :write, :process 0, :time 1, :index 1, :type :fail}", "a map holds a key twice"),
        ("{:type :ok, :error #<a}\n{:error #<b>, :f :write, :process 0, :time 1, :index 1}", "not EDN: '#<a}'"),
        ("{:type :ok, :f :write, :process 0, :time 1, :index 1, :rebalance-log [1x]}", "not a number: '1x'"),
    ],
)
def test_an_invalid_record_is_rejected(record: str, message: str, tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    path.write_text("{:type :invoke, :f :write, :value 1, :process 0, :time 1, :index 0}\n\n" + record)
    with pytest.raises(HistoryError) as caught:
        formats.read(path)
    assert (caught.value.source, caught.value.line) == (str(path), 3)
    assert message in caught.value.fault
    assert caught.value.advice


@pytest.mark.parametrize("text", [JEPSEN[:-3], KNOSSOS[:-2], KNOSSOS[:-3]])
def test_a_file_that_was_cut_off_is_rejected(text: str, tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    path.write_text(text)
    with pytest.raises(HistoryError, match=r"is (incomplete|not closed)\. The file was truncated"):
        formats.read(path)


def test_a_record_after_the_end_of_run_mark_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    end = "{:process :cluster, :type :info, :f :end-of-run}\n"
    seen = "{:process :cluster, :type :info, :f :leader, :value 1}\n"
    path.write_text(seen + "{:process 0, :type :invoke, :f :read}\n" + seen + end)
    assert [record.f for record in formats.read(path).observations] == ["leader", "leader", "end-of-run"]
    path.write_text("{:process 0, :type :invoke, :f :read}\n" + end * 2)
    with pytest.raises(HistoryError, match="line 3: a record comes after the end-of-run mark"):
        formats.read(path)


def test_malformed_values_under_unused_keys_are_skipped(tmp_path):
    path = tmp_path / "history.edn"
    odd = ":error [:timeout #{2 2} 08 1x], :nodes {:a 1, :a 2}, :at #object[a.B 0x7f10 {:value 2}]"
    path.write_text(f"{{:type :invoke, :f :write, :process 0, {odd}, :value 0x7f}}\n")
    assert formats.read(path).operations[0].input == ("write", 127)


def test_a_field_with_a_tolerated_malformed_value_keeps_its_name():
    [(_, record)] = Scanner("file", ("value",)).take(1, "{:value 1, :val 08, :node [2]}")
    assert record == {"value": 1, "val": Symbol("#<not a number: '08'>"), "node": (2,)}


def test_minus_one_means_no_time(tmp_path):
    """Jepsen gives it to records that have no time: to all of them, or to those of a nemesis."""
    path = tmp_path / "history.edn"
    path.write_text(JEPSEN.replace(":time 31, :index 3", ":time -1, :index -1"))
    found = formats.read(path)
    assert [(r.index, r.time) for r in found.faults] == [(2, 29)]
    assert not found.counts_lines
    path.write_text(re.sub(r":time \d+, :index \d+", ":time -1, :index -1", JEPSEN))
    found = formats.read(path)
    assert [(op.index, op.call, op.ret) for op in found.operations] == [(0, 0, 1), (2, 2, 4)]
    assert found.counts_lines


def test_a_nemesis_has_any_name(tmp_path):
    path = tmp_path / "history.edn"
    path.write_text(JEPSEN.replace(":nemesis", ":clock-nemesis"))
    assert [record.process for record in formats.read(path).faults] == ["clock-nemesis"]


def as_edn(operations: list[Operation]) -> str:
    events = [(op.call, 0, op) for op in operations]
    events += [(op.ret, 1, op) for op in operations if op.ret is not None]
    lines = []
    for time, is_return, op in sorted(events, key=lambda event: (event[:2], event[2].index)):
        kind = "ok" if is_return else "invoke"
        value = written(op.output if is_return else op.input[1])
        lines.append(f"{{:process {op.index} :type :{kind} :f :{op.input[0]} :value {value} :time {time}}}\n")
    return "".join(lines)


@pytest.mark.long
@pytest.mark.parametrize("name", ["register", "cas-register", "set", "counter", "queue", "stack"])
def test_edn_and_json_give_the_same_history(name: str, tmp_path: Path) -> None:
    path, model, seen = tmp_path / "history.edn", find(name), set()
    for seed in range(60):
        drawn = draw(random.Random(f"edn {name} {seed}"), SUBJECTS[name])
        operations = [op for op in drawn if op.outcome is Outcome.OK and op.output is not UNKNOWN]
        path.write_text(as_edn(operations))
        read = formats.read(path)
        assert (read.format, read.counts_lines) == ("edn", False)
        verdict = check(model, read.operations, allow_vacuous=True).verdict
        assert verdict is check(model, operations, allow_vacuous=True).verdict
        seen.add(verdict)
    assert {Verdict.VALID, Verdict.INVALID} <= seen
