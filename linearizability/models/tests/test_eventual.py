"""The eventually consistent set and counter: examples, agreement with direct definitions, and the command."""

import json
import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import combinations, count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from linearizability import UNKNOWN, HistoryError, Operation, Outcome, Verdict, check, formats
from linearizability.__main__ import main
from linearizability.models import find
from linearizability.models.counter.subset_sums import SubsetSums
from linearizability.models.final_reads import ASSUMED_FINAL, ONLY_SEEN
from linearizability.models.keyed import Keyed
from linearizability.recording import Recording
from linearizability.report.minimal_history import to_json_lines
from telegraft.dev.sizes import sized

OK, FAIL, INFO = Outcome.OK, Outcome.FAIL, Outcome.UNKNOWN

Call = tuple[str, Any, Any, Outcome]


def add(value: Any, outcome: Outcome = OK) -> Call:
    return "add", value, None if outcome is OK else UNKNOWN, outcome


def read(output: Any) -> Call:
    return "read", None, output, OK


def final(output: Any, outcome: Outcome = OK) -> Call:
    return "final-read", None, output, outcome


def in_sequence(calls: Sequence[Call]) -> list[Operation]:
    return [
        Operation(n, n, 10 * n, None if outcome is INFO else 10 * n + 5, (f, value), output, outcome)
        for n, (f, value, output, outcome) in enumerate(calls)
    ]


@pytest.mark.parametrize(
    ("calls", "verdict", "anomalies", "words"),
    [
        ([add(1), read([]), read([1])], "valid", {}, "1 stable (1 of them stale at times), 0 lost, 0 never read"),
        ([add(1), add(2, INFO), add(3, FAIL), read([1])], "valid", {}, "0 of them stale at times), 0 lost, 1 never"),
        ([("add", 1, False, OK), read([])], "invalid", {"lost-write": 1}, "added 1, but a final read"),
        ([add(1), add(2), add(3), read([2])], "invalid", {"lost-write": 2}, "Lost: [1, 3]"),
        ([add(1, INFO), read([1]), read([])], "invalid", {"lost-write": 1}, "operation 1 of process 1 read 1, but"),
        ([add(1), final([]), final([1])], "invalid", {"lost-write": 1}, "a final read (operation 1 of process 1)"),
        ([add(1, FAIL), read([1])], "invalid", {"phantom": 1}, "failed"),
        ([read([1]), add(1)], "invalid", {"phantom": 1}, "began later"),
        ([add(1), read([True])], "invalid", {"lost-write": 1, "phantom": 1}, "added 1"),
        ([add([1]), read([[1], [1.0]])], "invalid", {"duplicate-element": 1}, "read [1] twice"),
        ([add(1)], "unknown", {}, "no final read"),
        ([add(1, INFO), add(2, FAIL), final([])], "unknown", {}, "acknowledged or seen by a read"),
        ([final([])], "unknown", {}, "the history has no update"),
        ([add(1, INFO), final([1])], "valid", {}, "1 stable"),
        ([add(1), read([1]), add(1)], "valid", {}, "1 stable"),
        ([add(1), read([1]), read([]), add(1)], "unknown", {}, "no final read"),
        ([read(None), ("broadcast", 1, 1, OK), final([1])], "valid", {}, "1 stable"),
        ([("broadcast", 1, 1, OK), final(None)], "invalid", {"lost-write": 1}, "added 1"),
        ([add(1), read([]), add(2)], "unknown", {}, "2 never read"),
        ([add(1), read([]), final(UNKNOWN, FAIL), final(UNKNOWN, INFO)], "unknown", {}, "no final read"),
    ],
)
def test_set_examples_have_their_known_verdicts(
    calls: list[Call], verdict: str, anomalies: dict[str, int], words: str
) -> None:
    result = check(find("eventual-set"), in_sequence(calls))
    assert (result.verdict, result.anomalies) == (verdict, anomalies)
    assert words in result.reason


def test_a_broadcast_may_be_delivered_twice_but_not_lost() -> None:
    broadcasts: list[Call] = [("broadcast", 1, 1, OK), ("broadcast", 2, 2, OK)]
    repeated = check(find("eventual-set"), in_sequence([*broadcasts, final([1, 2, 1])]))
    assert repeated.verdict is Verdict.VALID
    assert repeated.allowed_anomalies == ("duplicate-element",)
    assert "read 1 twice" in repeated.examples[0].sentence
    assert check(find("eventual-set"), in_sequence([*broadcasts, final([1, 1])])).anomalies == {"lost-write": 1}


@pytest.mark.parametrize(
    ("calls", "eventual", "bounded"),
    [
        ([add(2), read(0), read(2)], "valid", "undercount"),
        ([add(2), final(0), final(2)], "undercount", "undercount"),
        ([add(2), add(-5), read(-5), read(2), read(-3)], "valid", "undercount"),
        ([add(2), add(-5), read(2)], "overcount", "overcount"),
        ([add(2), add(-5, INFO), final(-3), final(2)], "valid", "valid"),
        ([add(2), add(1, FAIL), read(3), read(2)], "overcount", "overcount"),
        ([add(None), read(1), add(1)], "unknown", "valid"),
        ([read(0), add(1)], "unknown", "unknown"),
        ([add(3), read(3), add(0)], "valid", "valid"),
        ([add(3), add(-3), read(0)], "valid", "valid"),
        ([add(3), add(4), add(-50, INFO), final(3)], "impossible-sum", "impossible-sum"),
        ([add(3), add(4), add(50, INFO), final(11)], "impossible-sum", "impossible-sum"),
        ([add(2), add(2, INFO), final(3)], "impossible-sum", "impossible-sum"),
        ([add(3), add(50, INFO), add(-9, INFO), final(44)], "valid", "valid"),
        ([add(3, INFO), add(4, FAIL), final(0)], "unknown", "unknown"),
        ([add(0), add(3, INFO), final(0)], "unknown", "unknown"),
        ([add(3, INFO), final(3)], "valid", "valid"),
        ([final(0)], "unknown", "unknown"),
        ([add(3), read(3), final(UNKNOWN, INFO)], "unknown", "unknown"),
    ],
)
def test_counter_examples_have_their_known_verdicts(calls: list[Call], eventual: str, bounded: str) -> None:
    results = [check(find(name), in_sequence(calls)) for name in ("eventual-counter", "counter-bounds")]
    assert [result.anomaly or result.verdict for result in results] == [eventual, bounded]


@pytest.mark.parametrize(("name", "stale", "fresh"), [("eventual-set", [], [1]), ("eventual-counter", 0, 1)])
def test_a_verdict_that_depends_on_an_assumed_final_read_warns(name: str, stale: Any, fresh: Any) -> None:
    def warnings(*reads: Call) -> tuple[str, ...]:
        return check(find(name), in_sequence([add(1), *reads])).warnings

    assert warnings(read(stale), read(fresh)) == warnings(read(fresh), read(stale)) == (ASSUMED_FINAL,)
    assert warnings(read(fresh)) == warnings(read(stale), final(fresh)) == warnings(final(stale)) == ()


def test_initial_values_count() -> None:
    assert check(find("eventual-set"), in_sequence([read([7])]), initial=[7]).verdict is Verdict.VALID
    assert check(find("eventual-set"), in_sequence([read([])]), initial=[7]).anomaly == "lost-write"
    counter = find("eventual-counter")
    assert check(counter, in_sequence([add(1), read(7), read(8)]), initial=7).verdict is Verdict.VALID
    assert check(counter, in_sequence([add(1), read(0), read(8)]), initial=7).anomaly == "undercount"


@pytest.mark.parametrize(
    ("name", "call"),
    [("eventual-set", ("remove", 1, None, OK)), ("eventual-set", read(3)), ("eventual-counter", add("x"))],
)
def test_malformed_operations_are_rejected(name: str, call: Call) -> None:
    with pytest.raises(HistoryError, match="operation 0"):
        check(find(name), in_sequence([call]))


def test_the_deadline_gives_unknown() -> None:
    result = check(find("eventual-set"), in_sequence([add(1), read([1])]), deadline_s=1, clock=count().__next__)
    assert result.verdict is Verdict.UNKNOWN


def test_an_element_that_was_missed_is_not_sought_in_later_reads() -> None:
    comparisons = count()

    class Colliding:
        def __hash__(self) -> int:
            return 0

        def __eq__(self, other: object) -> bool:
            next(comparisons)
            return self is other

    result = check(find("eventual-set"), in_sequence([add(Colliding()), *[read([Colliding()])] * 300]))
    assert result.anomalies == {"lost-write": 1, "phantom": 1}
    assert next(comparisons) < 100


def keyed(key: str, *calls: Call) -> list[Call]:
    return [(f, {"key": key, "value": value}, output, outcome) for f, value, output, outcome in calls]


def test_each_key_is_judged_separately() -> None:
    model = Keyed(find("eventual-set"), "key")
    good = keyed("a", add(1), read([]), read([1])) + keyed("b", add(2), read([2])) + keyed("c", add(1, FAIL))
    result = check(model, in_sequence(good))
    assert (result.verdict, result.allowed_anomalies) == (Verdict.VALID, ("stale-read",))
    unread = good + keyed("d", add(1))
    assert "in key 'd': no final read" in check(model, in_sequence(unread)).reason
    result = check(model, in_sequence(unread + keyed("e", add(1), read([])) + keyed("f", add(1), read([2]))))
    assert result.anomalies == {"lost-write": 2, "phantom": 1}
    assert result.reason.startswith("in key 'e': eventual consistency is violated")


def test_some_key_needs_an_effective_add():
    model = Keyed(find("eventual-set"), "key")
    good = keyed("a", add(1), final([1]))
    assert check(model, in_sequence(good + keyed("b", final([])))).verdict is Verdict.VALID
    assert check(model, in_sequence(keyed("b", final([])))).verdict is Verdict.UNKNOWN

    unchanged = keyed("b", add(1, INFO), final([]))
    assert "in key 'b': nothing to check" in check(model, in_sequence(unchanged + keyed("c", final([])))).reason
    result = check(model, in_sequence(good + unchanged))
    assert (result.verdict, result.warnings) == (
        Verdict.VALID,
        ("no update took effect in 1 of 2 keys, such as key 'b'",),
    )


def test_a_warning_that_holds_only_for_some_keys_names_one():
    def warnings(*calls):
        return check(
            Keyed(find("eventual-set"), "key"), in_sequence([call for of_key in calls for call in of_key])
        ).warnings

    good = keyed("a", add(1), final([1]))
    b, c = (keyed(key, add(1, INFO), final([1])) for key in "bc")
    assert warnings(b, c) == (ONLY_SEEN,)
    assert warnings(good, b) == (f"in key 'b': {ONLY_SEEN}",)
    assert warnings(good, b, c) == (f"in key 'b' and 1 other: {ONLY_SEEN}",)


def test_each_class_has_an_example_from_some_key():
    calls = keyed("a", add(1), read([]), read([1])) + keyed("b", add(1), read([])) + keyed("c", add(1), read([1, 1]))
    result = check(Keyed(find("eventual-set"), "key"), in_sequence(calls))
    found = [(each.anomaly, each.sentence[:10], [op.index for op in each.core]) for each in result.examples]
    assert found == [
        ("lost-write", "in key 'b'", [3, 4]),
        ("duplicate-element", "in key 'c'", [6]),
        ("stale-read", "in key 'a'", [0, 1]),
    ]

    calls = [add(2), add(9, INFO), read(0), final(5), final(12), final(13)]
    examples = check(find("eventual-counter"), in_sequence(calls)).examples
    found = [(each.anomaly, each.core[0].index, each.is_allowed) for each in examples]
    assert found == [("impossible-sum", 3, False), ("overcount", 4, False), ("stale-read", 2, True)]


@pytest.mark.parametrize(("name", "stale", "fresh"), [("eventual-set", [], [1]), ("eventual-counter", 0, 1)])
def test_a_stale_read_beside_the_last_one_is_judged_only_if_it_is_marked(name, stale, fresh):
    added, behind, last = in_sequence([add(1), read(stale), read(fresh)])
    behind = replace(behind, ret=last.ret)
    assert check(find(name), [added, behind, last]).verdict is Verdict.UNKNOWN
    assert check(find(name), [added, behind, replace(last, is_final=True)]).verdict is Verdict.VALID
    assert check(find(name), [added, replace(behind, is_final=True), last]).verdict is Verdict.INVALID


@pytest.mark.parametrize(("name", "fresh"), [("eventual-set", [1]), ("eventual-counter", 1)])
def test_a_last_read_with_every_add_may_overlap_the_last_one(name, fresh):
    added, last = in_sequence([add(1), read(fresh)])
    assert check(find(name), [replace(added, ret=last.ret), last]).verdict is Verdict.VALID


def test_a_valid_verdict_warns_of_what_it_does_not_cover():
    def warning(*calls):
        result = check(find("eventual-counter"), in_sequence(calls))
        assert result.verdict is Verdict.VALID
        return " ".join(result.warnings)

    assert "the final reads differ: [2, 7]" in warning(add(2), add(5, INFO), final(7), final(2))
    assert "no add was acknowledged" in warning(add(2, INFO), final(2))


def test_sums_beyond_the_limit_are_unknown_and_hide_no_other_violation(monkeypatch):
    unanswered = [add(10_000 * 3**n + 1, INFO) for n in range(10)]
    calls = [add(1), *unanswered, final(5)]
    assert check(find("eventual-counter"), in_sequence(calls)).anomaly == "impossible-sum"

    monkeypatch.setattr("linearizability.models.counter.eventual_counter.MAX_STEPS", 0)
    assert "too many different sums" in check(find("eventual-counter"), in_sequence(calls)).reason
    assert check(find("eventual-counter"), in_sequence([*calls, final(0)])).anomaly == "undercount"


@pytest.mark.parametrize("max_blocks", [16, 1_000])
def test_subset_sums_agree_with_enumeration(max_blocks, monkeypatch):
    monkeypatch.setattr("linearizability.models.counter.subset_sums.MAX_BLOCKS", max_blocks)
    rng = random.Random(5)
    for size in (9, 700, 3_000, 10**20) * 5:
        amounts = [rng.randint(-size, size) for _ in range(7)]
        expected = {sum(subset) for count in range(8) for subset in combinations(amounts, count)}
        sums = SubsetSums(10**9, lambda: None)
        for amount in amounts[:5]:
            sums.add(amount)
        for value in {each + error for each in expected for error in (0, 1)}:
            assert sums.has(value, amounts[5:]) is (value in expected)


def drawn(rng: random.Random, value: Callable[[], Any], output: Callable[[], Any]) -> list[Operation]:
    """Return a few overlapping adds and reads, with arbitrary replies and many shared instants."""
    operations, reads = [], rng.choice((["read"], ["read", "final-read"]))
    for n in range(rng.randint(2, 6)):
        outcome = rng.choice((OK, OK, OK, FAIL, INFO)) if n else OK
        is_add = rng.random() < 0.55
        call = rng.randrange(6) + (0 if is_add else 3)
        request, reply = (("add", value()), None) if is_add else ((rng.choice(reads), None), output())
        op = Operation(n, n, call, call + rng.randrange(3), request, reply if outcome is OK else UNKNOWN, outcome)
        operations.append(replace(op, ret=None) if outcome is INFO else op)
    return operations


def parts(operations: list[Operation]) -> tuple[list[Operation], list[Operation], list[Operation], list[Operation]]:
    """Return the adds that may have happened, the reads, the final reads, and the closing reads."""
    adds = [op for op in operations if op.input[0] == "add" and op.outcome is not FAIL]
    reads = sorted((op for op in operations if op.input[0] != "add" and op.outcome is OK), key=lambda op: op.call)
    late = [op for op in reads if all(each.precedes(op) for each in adds if each.outcome is OK)]
    is_marked = any(op.input[0] == "final-read" for op in operations)
    finals = [op for op in reads if op.input[0] == "final-read"] if is_marked else late[-1:]
    return adds, reads, finals, finals if is_marked else reads[-1:]


def beside_last(operations):
    """Return the reads that follow all acknowledged adds and overlap an unmarked final read."""
    adds, reads, finals, _ = parts(operations)
    if not finals or finals[0].input[0] == "final-read":
        return []
    late = [op for op in reads if all(each.precedes(op) for each in adds if each.outcome is OK)]
    return [op for op in late if not op.precedes(finals[0])]


def all_answer(operations) -> bool:
    """Return whether each process that made a final read got an answer to one."""
    finals = [op for op in operations if op.input[0] == "final-read"]
    return {op.process for op in finals} == {
        op.process for op in finals if op.outcome is OK and op.output is not UNKNOWN
    }


@pytest.mark.parametrize(("name", "reply"), [("eventual-set", [1]), ("eventual-counter", 1), ("counter-bounds", 1)])
@pytest.mark.parametrize(
    ("lost", "answered", "verdict"),
    [
        ({"process": 1}, {"process": 2}, "unknown"),
        ({"process": 1}, {"process": 1}, "valid"),
        ({"process": 1}, {"process": 1, "node": "a"}, "valid"),
        ({"process": 1, "node": "a"}, {"process": 2, "node": "a"}, "valid"),
        ({"process": 1, "node": "a"}, {"process": 1, "node": "b"}, "unknown"),
        ({"process": 1, "value": {"node": 1}}, {"process": 2, "value": {"node": 1}}, "valid"),
        ({"process": 1, "value": {"node": 1}}, {"process": 1, "value": {"node": 2}}, "unknown"),
    ],
)
def test_each_node_must_answer_a_final_read(name, reply, lost, answered, verdict, tmp_path: Path) -> None:
    records = [{"process": 0, "type": kind, "f": "add", "value": 1} for kind in ("invoke", "ok")]
    for kind, fields in (("fail", lost), ("ok", answered)):
        wrapped = {"request": None, "reply": reply, **fields.get("value", {})}
        records.append(fields | {"type": "invoke", "f": "final-read", "value": None})
        records.append(fields | {"type": kind, "f": "final-read", "value": wrapped})
    (tmp_path / "history.jsonl").write_text("".join(json.dumps(record) + "\n" for record in records))

    history = formats.read(tmp_path / "history.jsonl")
    result = check(find(name), history.operations + history.failed)
    assert (result.verdict, result.warnings) == (verdict, ())
    assert ("only 1 of 2 final reads" in result.reason) == (verdict == "unknown")


@pytest.mark.long
def test_the_set_agrees_with_its_definition() -> None:
    rng, seen = random.Random(1), Counter[str]()
    for _ in range(2_000):
        operations = drawn(rng, lambda: rng.randrange(2), lambda: rng.choices(range(2), k=rng.choice((0, 1, 1, 2))))
        adds, reads, finals, closing = parts(operations)
        is_marked = any(op.input[0] == "final-read" for op in operations)
        expected = Counter[str]()
        is_complete = bool(closing)
        has_effect = False
        for element in range(2):
            own = [op for op in adds if op.input[1] == element]
            showing = [op for op in reads if element in op.output]
            proofs = [op for op in own if op.outcome is OK] + (showing if own else [])
            expected["lost-write"] += any(op.precedes(last) for op in proofs for last in finals if last not in showing)
            has_effect |= bool(proofs)
            is_complete &= not any(
                op.precedes(last) for op in proofs for last in closing + beside_last(operations) if last not in showing
            )
            if any(op.outcome is OK for op in own):
                is_complete &= any(op in closing or not is_marked for op in showing)
            expected["phantom"] += any(all(op.precedes(each) for each in own) for op in showing)
            expected["duplicate-element"] += any(op.output.count(element) > 1 for op in reads)
        result = check(find("eventual-set"), operations)
        verdict = (
            "invalid" if +expected else "valid" if is_complete and has_effect and all_answer(operations) else "unknown"
        )
        assert (result.verdict, result.anomalies) == (verdict, +expected), operations
        seen[result.anomaly or verdict] += 1
    assert len(seen) == 5
    assert min(seen.values()) > 50


def possible_sums(adds, read, must):
    may = [each for each in adds if each not in must and not read.precedes(each)]
    subsets = (subset for size in range(len(may) + 1) for subset in combinations(may, size))
    return {sum(each.input[1] for each in (*must, *subset)) for subset in subsets}


@pytest.mark.long
@pytest.mark.parametrize("name", ["eventual-counter", "counter-bounds"])
def test_the_counter_agrees_with_the_sums_of_all_subsets(name: str) -> None:
    rng, seen = random.Random(2), Counter[str]()
    for _ in range(sized(1_000, 2_000)):
        operations = drawn(rng, lambda: rng.randint(-2, 3), lambda: rng.randint(-1, 3))
        adds, reads, finals, closing = parts(operations)
        acknowledged = [op for op in adds if op.outcome is OK and op.input[1]]
        expected = Counter[str]()
        for op in reads:
            is_fresh = name == "counter-bounds" or op in finals
            must = [each for each in adds if is_fresh and each.outcome is OK and each.precedes(op)]
            sums = possible_sums(adds, op, must)
            expected["undercount"] += op.output < min(sums)
            expected["overcount"] += op.output > max(sums)
            expected["impossible-sum"] += is_fresh and min(sums) < op.output < max(sums) and op.output not in sums
        is_seen = any(op.output for op in reads)
        if name == "counter-bounds":
            is_complete = is_seen or any(each.precedes(op) for each in acknowledged for op in reads)
        else:
            is_complete = bool(is_seen or acknowledged) and any(
                op.output in possible_sums(adds, op, acknowledged) and not any(map(op.precedes, acknowledged))
                for op in closing[-1:]
            )
            is_complete &= all(op.output in possible_sums(adds, op, acknowledged) for op in beside_last(operations))
        result = check(find(name), operations, allow_vacuous=True)
        verdict = "invalid" if +expected else "valid" if is_complete and all_answer(operations) else "unknown"
        assert (result.verdict, result.anomalies) == (verdict, +expected), operations
        seen[result.anomaly or verdict] += 1
    assert len(seen) == 5
    assert min(seen.values()) > sized(25, 50)


@pytest.mark.parametrize(
    ("name", "calls", "code", "words"),
    [
        ("eventual-set", [add(1), read([]), final([1])], 0, "consistency holds"),
        ("eventual-set", [add(1), add(2), read([1, 2]), final([2])], 1, "1 lost write"),
        ("eventual-set", [add(1, FAIL), final([1])], 1, "1 phantom value"),
        ("eventual-counter", [add(1), add(2), final(2)], 1, "read 2, but the adds allow only 3"),
        ("eventual-counter", [add(1)], 3, "no final read"),
    ],
)
def test_the_command_and_the_report_name_the_guarantee(
    name: str, calls: list[Call], code: int, words: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file, page = tmp_path / "history.jsonl", tmp_path / "report.html"
    records = [
        {"process": 0, "type": type, "f": f, "value": shown}
        for f, value, output, outcome in calls
        for type, shown in (("invoke", value), (str(outcome), output if outcome is OK else None))
    ]
    file.write_text("".join(json.dumps(record) + "\n" for record in records))
    assert main([str(file), "--model", name, "--explain", "--html", str(page)]) == code
    printed = capsys.readouterr().out
    assert words in page.read_text()
    assert words.replace("1 lost", ":8: lost").replace("1 phantom", ":4: phantom") in printed  # in the headline
    assert "linearizable" not in printed + page.read_text()


def test_json_lists_the_allowed_anomalies(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "history.jsonl"
    file.write_text(to_json_lines(in_sequence([add(1), read([]), final([1])]))[0])
    assert main([str(file), "--model", "eventual-set", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["allowed_anomalies"] == ["stale-read"]


def test_a_recording_names_the_guarantee() -> None:
    recording = Recording("eventual-set")
    forgetful = recording.of(SimpleNamespace(add=lambda element: None, read=list))
    forgetful.add(1)
    assert (recording.failure() or "").startswith("not known to keep eventual consistency")
    forgetful.read()
    assert (recording.failure() or "").startswith("violates eventual consistency")
