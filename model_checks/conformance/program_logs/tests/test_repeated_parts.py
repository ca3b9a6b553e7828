"""Skipping the parts that repeat a course gives what following every part gives."""

import json
from collections import Counter
from dataclasses import dataclass, field, replace
from random import Random
from typing import NamedTuple

import pytest

from telegraft.dev.sizes import sized
from telegraft.model_checks.conformance.program_logs import log_audit, repeated_parts
from telegraft.model_checks.conformance.program_logs import model as model_module
from telegraft.model_checks.conformance.program_logs.lost_lines import Kill
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.tests.test_lost_lines import check
from telegraft.model_checks.conformance.program_logs.tests.test_parts import COMMIT, Transaction, lines
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.spec.language import Always


class Pay(NamedTuple):
    amount: int


@dataclass(frozen=True)
class Ship:
    order: str = "o1"


@dataclass(frozen=True)
class State:
    phase: int = 0
    paid: int = 0
    restarts: int = 0
    is_cold: bool = field(default=False, compare=False)


class Shop:
    """Each trait lets something else decide a part's course."""

    SPLIT_BY = "order"
    TRAITS = ("named", "silent", "counts", "fragile", "hidden", "raises", "limited", "refuses")

    def __init__(self, traits):
        self.traits = traits
        self.SILENT = {"Open"} if "silent" in traits else set()
        self.MAX_TRACE_STATES = 2 if "limited" in traits else 100

    def initial(self, constants):
        yield State()

    def actions(self, constants, state):
        ship = [Ship("o1"), Ship("o2"), Ship("o4")] if "named" in self.traits else ["Ship"]
        own = [["Open"], [Pay(1), Pay(2), Pay(3)], ship, []][state.phase]
        return own if "refuses" in self.traits and state.phase != 1 else [*own, "Restart", "Flush"]

    def step(self, constants, state, action):
        if action == "Flush":
            return state
        if action == "Restart":
            if "raises" in self.traits and state.paid == 2 and state.phase == 3:
                raise ZeroDivisionError
            restarts = min(state.restarts + ("counts" in self.traits), 3)
            paid = 3 if "fragile" in self.traits and state.paid == 2 else state.paid
            return replace(state, restarts=restarts, paid=paid, is_cold="hidden" in self.traits)
        return replace(state, phase=state.phase + 1, paid=getattr(action, "amount", state.paid))

    def properties(self, constants):
        yield Always("no order is overpaid", "test", lambda c, state: state.paid + state.restarts // 2 < 3)

    def within(self, constants, state):
        return None


def random_part(rng, name, style):
    amount = rng.choice(style["amounts"])
    records = [{"action": "Open"}, {"action": "Pay"}, {"action": "Ship"}]
    records[1] |= [{"args": [amount]}, {"args": {"amount": amount}}, {"Amount": amount}][style["arguments"]]
    if rng.random() < style["logs_state"]:
        paid = rng.choice(style["amounts"]) if rng.random() < style["mistakes"] else amount
        records[2] |= [{"state": {"paid": paid}}, {"paid": paid}, {"state.paid": paid}][style["state"]]
    if rng.random() < style["mistakes"]:
        rng.choice(records)[rng.choice(["thread", "state"])] = {}
    if rng.random() < style["mistakes"]:
        del records[rng.randrange(3)]

    for record in records:
        record["time"] = rng.random()
        is_argument = style["name_in_args"] and not isinstance(record.get("args"), list) and "Amount" not in record
        (record.setdefault("args", {}) if is_argument else record)["order"] = name
    return records


def random_log(rng):
    style = {
        "amounts": rng.choice([[1], [1, 2], [1, 2], [1, 1, 1, True], [1, 1, 3]]),
        "arguments": rng.randrange(3),
        "logs_state": rng.choice([0, 0.5, 1]),
        "state": rng.randrange(3),
        "mistakes": rng.choice([0, 0, 0.1, 0.4]),
        "name_in_args": rng.random() < 0.3,
    }
    shared = rng.choice([0, 0.05, 0.3])
    open_parts = rng.choice([1, 3, 12])
    parts = [random_part(rng, f"o{number}", style) for number in range(1, rng.randrange(6, 17))]
    records = []
    while parts := [part for part in parts if part]:
        records.append(rng.choice(parts[:open_parts]).pop(0))
        if rng.random() < shared:
            records.append({"action": rng.choice(["Restart", "Restart", "Flush"])})
    if rng.random() < 0.05:
        records.insert(rng.randrange(len(records)), {"action": "Ship"})
    return records


def outcome(log, traits, kills):
    """Return all that a report can show, and what the audit has examined."""
    model = LogModel(ModelInstance("model", Shop(traits), None))
    examined = []
    model.audit.findings.examine_step = lambda *step: examined.append(step)
    try:
        result = replace(validate(model, log, lambda text: None, kills), seconds=0)
    except ZeroDivisionError as error:
        return error.__notes__
    result.shown = result.shown._replace(violated=result.shown.violated and result.shown.violated.name)
    return result, repr((result.shown, examined, model.examples)), model.names


@pytest.fixture
def repeats(monkeypatch):
    parts = []
    repeat = repeated_parts.RepeatedParts._repeat
    monkeypatch.setattr(repeated_parts.RepeatedParts, "_repeat", lambda *given: parts.append(given) or repeat(*given))
    return parts


@pytest.mark.long
def test_result_is_that_of_following_every_part(tmp_path, monkeypatch, repeats):
    findings = LogModel(ModelInstance("model", Shop(()), None)).audit.findings
    monkeypatch.setattr(log_audit, "audit_model", lambda *arguments: findings)  # that of the first states is slow
    monkeypatch.setattr(findings, "examine", lambda state: None)

    log = tmp_path / "log.jsonl"
    seeds = range(sized(200, 6000))
    verdicts = Counter()
    for seed in seeds:
        rng = Random(seed)
        traits = [trait for trait in Shop.TRAITS if rng.random() < 0.2]
        kills = [Kill("n1", line, line + 3) for line in rng.sample(range(20), rng.choice([0, 0, 2]))]
        log.write_text("".join(json.dumps(record) + "\n" for record in random_log(rng)))
        monkeypatch.setattr(model_module, "SURVEYED_STATES", rng.choice([0, 1, 100]))

        shortened = outcome(log, traits, kills)
        with monkeypatch.context() as patch:
            patch.setattr(repeated_parts, "MAX_REMEMBERED_STEPS", 0)
            assert outcome(log, traits, kills) == shortened, seed
        verdicts[getattr(shortened[0], "verdict", "raised")] += 1
    assert len(verdicts) == 4
    assert len(repeats) > len(seeds)


@pytest.mark.parametrize("layout", ["beside", "in args"])
def test_parts_that_differ_only_in_names_and_ignored_keys_are_followed_once(tmp_path, repeats, layout):
    records = []
    for tx in range(100):
        name = {"tx": tx} if layout == "beside" else {"args": {"tx": tx}}
        records += [{"action": action, "time": len(records), **name} for action in COMMIT[:3]]
        records += [{"action": "Restart", "time": len(records)}, {"action": "Commit", **name}]
    assert check(tmp_path, records, model=Transaction()).verdict == "valid"
    assert len(repeats) > 90


def test_a_later_shared_line_fails_each_equal_part(tmp_path):
    records = lines(" ".join(f"Begin:{tx} Write:{tx} Reply:{tx}" for tx in "abcd") + " Restart")
    assert "4 of 4 parts failed" in check(tmp_path, records, model=Transaction()).reason


def test_no_part_is_counted_after_a_line_that_lacks_its_field(tmp_path):
    records = lines("Begin:a Begin:b Begin Begin:c Begin:d Begin:e")
    assert check(tmp_path, records, model=Transaction()).taken.total() == 2


def test_a_skipped_part_leaves_its_examples_of_actions(tmp_path):
    class Aborting(Transaction):
        def actions(self, constants, state):
            return [*super().actions(constants, state), *([("Cancel", state)] if state != "new" else [])]

        def step(self, constants, state, action):
            return state if action[0] == "Cancel" else super().step(constants, state, action)

    log = tmp_path / "log.jsonl"
    records = lines("Begin:a Write:a Begin:b Write:b Sync:b Begin:c Write:c Begin:d")
    log.write_text("".join(json.dumps(record) + "\n" for record in records))
    model = LogModel(ModelInstance("model", Aborting(), None))
    validate(model, log, lambda text: None)
    assert model.examples["Cancel"] == ("Cancel", "open")


def test_no_part_is_skipped_while_the_model_merges_classes(tmp_path, repeats):
    class Refund(NamedTuple):
        amount: int

    class Merging(Transaction):
        def step(self, constants, state, action):
            assert Pay(1) == Refund(1)
            return super().step(constants, state, action)

    check(tmp_path, lines("Begin:a Begin:b Begin:c Begin:d"), model=Merging())
    assert not repeats


@pytest.mark.parametrize(("limit", "skipped"), [(8, 9), (3, 0)])
def test_a_course_with_too_many_steps_is_not_kept(tmp_path, monkeypatch, repeats, limit, skipped):
    monkeypatch.setattr(repeated_parts, "MAX_COURSE_STEPS", limit)
    records = [{"action": action, "tx": tx} for tx in range(11) for action in COMMIT]
    assert check(tmp_path, records, model=Transaction()).verdict == "valid"
    assert len(repeats) == skipped


@pytest.mark.parametrize(("size", "skipped"), [(10, 3), (2_000, 0)])
def test_a_course_with_large_states_is_not_kept(tmp_path, monkeypatch, repeats, size, skipped):
    class Padded(Transaction):
        def initial(self, constants):
            yield "x" * size

        def actions(self, constants, state):
            return ["Begin"] if state else []

        def step(self, constants, state, action):
            return ""

    monkeypatch.setattr(repeated_parts, "MAX_COURSE_STEPS", 8)
    assert check(tmp_path, [{"action": "Begin", "tx": tx} for tx in range(5)], model=Padded()).verdict == "valid"
    assert len(repeats) == skipped


def test_courses_are_kept_only_while_they_fit_and_are_needed(tmp_path, monkeypatch, repeats):
    monkeypatch.setattr(repeated_parts, "MAX_COURSE_STEPS", 2)
    monkeypatch.setattr(repeated_parts, "MAX_REMEMBERED_STEPS", 3)
    records = [{"action": "Begin", "tx": tx, key: 0} for tx, key in enumerate("ababccde")]
    assert check(tmp_path, records, model=Transaction()).verdict == "valid"
    assert [part for _, part, _ in repeats] == ["2", "5"]
