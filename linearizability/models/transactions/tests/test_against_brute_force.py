"""Compares the checker with brute force on small histories, of lists and of registers, at all levels."""

from collections import Counter
from collections.abc import Iterable
from itertools import combinations

import pytest

from linearizability import Operation, Verdict, check
from linearizability.models import find
from linearizability.models.transactions.dependency_graph import cycles, version_order
from linearizability.models.transactions.levels import FORBIDDEN_FROM, LEVELS, LOST_WRITE, SUFFIXES, weakest_form
from linearizability.models.transactions.tests.brute_force import BASES, FORMS, must_precede, satisfied_levels
from linearizability.models.transactions.tests.stores import as_registers, small_history, snapshot_history
from telegraft.dev.sizes import sized

NAMES = [form + base for form in FORMS for base in BASES]
KINDS = {"list-append": lambda history: history, "multi-register": as_registers}
ONLY_LISTS = {"duplicate-element", "incompatible-order", "reordered-append"}
SEED_WITH_G1C = 576  # which is rare among registers


def compare(name: str, histories: Iterable[list[Operation]]) -> Counter[str]:
    """Assert agreement on list-append histories, as the model ``name`` has them. Count verdicts and anomalies."""
    seen: Counter[str] = Counter()
    for number, history in enumerate(map(KINDS[name], histories)):
        satisfied = satisfied_levels(history)
        for level in NAMES:
            model, where = find(name, level=level), (number, level)
            result = check(model, history, witness=True, max_bytes=None, allow_vacuous=True)
            seen[f"{level} {result.verdict}"] += 1
            seen.update(list(result.anomalies))
            seen["by search"] += bool(result.cases)
            assert (result.verdict is Verdict.INVALID) == (level not in satisfied), where
            if level in satisfied:
                assert {other for other in NAMES if LEVELS[level].implies(LEVELS[other])} <= satisfied, where
            assert [example.anomaly for example in result.examples] == [*result.anomalies, *result.allowed_anomalies]
            may_have_lost = name == "list-append" and later_reads_lack_an_append(history)
            assert not (may_have_lost and result.verdict is Verdict.VALID), where
            if result.verdict is Verdict.UNKNOWN:
                assert is_vacuous(history) or may_have_lost, where
            elif result.verdict is Verdict.INVALID:
                assert_is_cycle(result, history)
                weakest = result.weakest_violated.replace("strict-", "strong-")
                violated = {other for other in NAMES if LEVELS[weakest].implies(LEVELS[other])} - satisfied
                assert violated == {weakest}, where
            elif level.endswith("serializable"):
                assert_is_serial(model, result.partitions[0].witness, history, level.removesuffix("serializable"))
    return seen


def later_reads_lack_an_append(history) -> bool:
    steps = [(op, *step) for op in history if op.outcome == "ok" for step in op.output]
    for key in {key for _, _, key, _ in steps}:
        appends = [(op, value) for op, f, name, value in steps if name == key and f == "append"]
        reads = [(op, value or ()) for op, f, name, value in steps if name == key and f == "r"]
        later = [value for op, value in reads if all(writer.ret < op.call for writer, _ in appends)]
        if later and any(all(element not in value for value in later) for _, element in appends):
            return True
    return False


def is_vacuous(history) -> bool:
    steps = [step for op in history if op.outcome == "ok" for step in op.output]
    return all(f != "r" for f, _, _ in steps) or all(f == "r" and not value for f, _, value in steps)


def assert_is_cycle(result, history) -> None:
    if result.cycle and result.anomaly.startswith("G"):
        base, form, _ = cycles.classify(tuple((edge.source, edge.kind) for edge in result.cycle))
        may_rest_on_form = result.cases or "later, since" in result.reason  # a form may order two writes
        forms = SUFFIXES[form:] if may_rest_on_form else [SUFFIXES[form]]
        assert result.anomaly in [base + suffix for suffix in forms]
    for edge in result.cycle:
        if form := {"process": "strong-session-", "realtime": "strong-"}.get(edge.kind):
            assert must_precede(history[edge.source], history[edge.target], form)


def assert_is_serial(model, order, history, form) -> None:
    assert {op.index for op in order} >= {op.index for op in history if op.outcome == "ok"}
    assert not any(must_precede(later, op, form) for op, later in combinations(order, 2))
    state = model.init()
    for op in order:
        (state,) = model.step(state, op.input, op.output)


@pytest.mark.long
@pytest.mark.parametrize("name", KINDS)
@pytest.mark.parametrize("part", range(sized(1, 10)))
def test_histories_match_brute_force(name: str, part: int) -> None:
    def seeds(count: int) -> range:
        return range(count * part, count * (part + 1))

    seen = compare(name, map(small_history, [*seeds(sized(400, 9_000)), SEED_WITH_G1C]))
    for level in NAMES:
        assert min(seen[f"{level} valid"], seen[f"{level} invalid"]) >= 20, level

    searched = compare(name, map(snapshot_history, seeds(sized(50, 1_000))))
    assert searched["by search"] > 0
    seen += searched

    unseen = {anomaly for anomaly in FORBIDDEN_FROM if not seen[weakest_form(anomaly).name]}
    unseen.remove(LOST_WRITE)  # these histories mark no read as final; see test_final_reads
    impossible = set() if name == "list-append" else ONLY_LISTS
    rare = {"G-nonadjacent"} if name == "list-append" else {"G-nonadjacent", "G0"}
    assert unseen - impossible <= sized(rare, set())


@pytest.mark.long
@pytest.mark.parametrize("name", KINDS)
def test_verdicts_do_not_depend_on_the_limits_of_the_cycle_search(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cycles, "WORK_PER_START", ())
    assert compare(name, map(small_history, range(600, 750)))["G2-item"] > 0


@pytest.mark.long
def test_verdicts_do_not_depend_on_when_the_search_drops_its_assumptions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(version_order, "PATIENCE", 1)
    assert compare("multi-register", map(snapshot_history, range(100, 160)))["by search"] > 0
