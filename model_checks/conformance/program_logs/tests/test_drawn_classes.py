"""Logs of drawn models get the verdicts of a plain oracle, however their classes resemble each other."""

import json
import random
import re
from collections import Counter
from types import ModuleType

import pytest

from telegraft.model_checks.conformance.program_logs import log_audit
from telegraft.model_checks.conformance.program_logs import model as log_model
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.saved_runs import save_runs
from telegraft.model_checks.conformance.program_logs.tests.drawn_classes import (
    Value,
    drawn_kinds,
    drawn_model,
    plain,
    spelled,
)
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.audit.model_audit import Audit
from telegraft.model_checks.explorer.audit.probe import Probe
from telegraft.model_checks.explorer.result import Path as Run

LOGS_PER_MODEL = 14


def seeds(count):
    return pytest.mark.parametrize(
        "seeds",
        [
            pytest.param(range(count), marks=pytest.mark.long, id="gate"),
            pytest.param(range(count, 20 * count), marks=pytest.mark.nightly, id="nightly"),
        ],
    )


@pytest.fixture(autouse=True)
def no_audit(monkeypatch):
    """The drawn models have no mistakes, and looking for some would take most of the time."""
    monkeypatch.setattr("telegraft.model_checks.explorer.audit.model_audit.confusable_classes", lambda *given: set())
    monkeypatch.setattr(log_audit, "audit_model", lambda model, *given: Audit(Probe(model, None, [])))
    monkeypatch.setattr(log_audit, "MAX_SAMPLED_STEPS", 0)
    monkeypatch.setattr(log_audit, "MAX_SAMPLED_STATES", 0)
    monkeypatch.setattr(Audit, "examine", lambda *given: None)


@pytest.fixture
def check(tmp_path):
    def check(model, *lines):
        log = tmp_path / "log.jsonl"
        log.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
        return validate(model, log, lambda text: None)

    return check


def checker_of(model):
    return LogModel(ModelInstance("model", model, None))


def is_comparable(model, at, logged):
    """An enum's number could stand for the filler beside it, so a program logs enums where the model has enums."""
    return isinstance(logged, dict | list) != bool(model.values[at].kind.members)


@seeds(250)
def test_verdict_is_that_of_the_oracle(seeds, check):
    """One checker takes all logs of a model in turn, as it does for a folder."""
    seen = Counter()
    for seed in seeds:
        draw = random.Random(seed)
        model = drawn_model(draw)
        checker = checker_of(model)
        for _ in range(LOGS_PER_MODEL):
            at = draw.randrange(len(model.values))
            value = model.values[at]
            logged = spelled(draw, value if draw.random() < 0.7 else draw.choice(model.values))
            if not is_comparable(model, at, logged):
                continue

            result = check(checker, model.line(at, logged))
            assert result.verdict == model.verdict(at, logged), (seed, model, at, logged, result.reason)
            seen[result.verdict, value.kind.flavor] += 1
            if result.verdict == "unknown":
                assert_reason_names_the_rivals(result.reason, model, value, logged)
    assert len(seen) == 3 * 4
    assert min(seen.values()) >= 20, seen


def assert_reason_names_the_rivals(reason, model, value, logged):
    own, others = re.search(r"the model has (\S+), the log also fits (.+?);", reason).groups()
    rivals = model.also_fitting(value, logged)
    assert own == shortest_name(model, value)
    assert all(any(name in rival.names() for rival in rivals) for name in others.split(" or "))
    assert all(set(rival.names()) & set(others.split(" or ")) for rival in rivals)


def shortest_name(model, value):
    taken = [name for rival in model.rivals(value) for name in rival.names()]
    return next(name for name in value.kind.names() if name not in taken)


def unnamed(value):
    return value.content if value.kind.members else dict(zip(value.kind.fields, value.content, strict=True))


@seeds(120)
def test_saved_runs_fit_only_their_own_values_and_name_only_the_classes_that_need_it(seeds, check, tmp_path):
    seen = Counter()
    for seed in seeds:
        model = drawn_model(random.Random(seed))
        actions = model.actions(None, "start")
        runs = [Run(("start", model.step(None, "start", action)), (action,)) for action in actions]
        save_runs(ModelInstance("model", model, None), runs, tmp_path / "runs")
        lines = [json.loads(file.read_text()) for file in sorted((tmp_path / "runs").iterdir())]

        checker = checker_of(model)
        for at, (value, line) in enumerate(zip(model.values, lines, strict=True)):
            peers = [each for each in model.values if each.kind is value.kind]
            needs_name = any(model.also_fitting(each, unnamed(each)) for each in peers)
            name = shortest_name(model, value)
            naming = f'"{name}.{value.content}"' if value.kind.members else f'"@class": "{name}"'
            assert (naming in json.dumps(line)) == needs_name, (seed, model, line)
            assert check(checker, line).verdict == "valid", (seed, model, line)
            seen[needs_name] += 1

            # The program has the next value instead.
            other = (at + 1) % len(lines)
            if is_another(value, model.values[other]):
                wrong = {**lines[other], "args": [at, *lines[other]["args"][1:]]}
                if model.sends:
                    wrong["state"] = at
                assert check(checker, wrong).verdict != "valid", (seed, model, at, wrong)
    assert min(seen[True], seen[False]) >= 100


def is_another(value, other):
    """An object with fewer fields may be a part of the value, and so may an empty one."""
    fields, others = ({plain(name) for name in each.kind.fields} for each in (value, other))
    is_same_sort = bool(value.kind.members) == bool(other.kind.members)
    return is_same_sort and value.slot == other.slot and value != other and not others < fields


def chain_of(values):
    """Return a model file that waits, and then stores one of the values. Scopes become classes around a class."""
    module = ModuleType("chain")
    for number, kind in enumerate(dict.fromkeys(each.kind for each in values)):
        member = type(f"Scope{number}", (), {"Inner": kind.built, "__module__": "chain"}) if kind.scope else kind.built
        setattr(module, f"name{number}", member)
    module.initial = lambda c: [(0, None)]
    module.actions = lambda c, s: ["Wait"] if s[0] < 4 else [("Pick", at) for at in range(len(values))]
    module.step = lambda c, s, a: (s[0] + 1, None) if a == "Wait" else (4, values[a[1]].built())
    module.properties = lambda c: []
    module.within = lambda c, s: None
    return module


@seeds(100)
def test_class_beyond_the_surveyed_states_counts_if_it_has_the_same_fields(seeds, check, monkeypatch):
    """The doubtful line comes at any position among lines that name their classes."""
    monkeypatch.setattr(log_model, "SURVEYED_STATES", 3)
    seen = Counter()
    for seed in seeds:
        draw = random.Random(seed)
        kinds = [kind for kind in drawn_kinds(draw) if not kind.members]
        if not kinds or any(kind.flavor == "subclass" for kind in kinds):
            continue
        values = [Value(kind, (3,) * len(kind.fields), 0) for kind in kinds]
        at = draw.randrange(len(values))
        picks = [{"action": f"Pick({at})", "state": [4, unnamed(values[at])]}]
        for other in draw.choices(range(len(values)), k=draw.randrange(4)):
            picks.append({"action": f"Pick({other})", "state": [4, {"@class": kinds[other].names()[-1]}]})
        draw.shuffle(picks)

        fields = [{plain(name) for name in kind.fields} for kind in kinds]
        result = check(checker_of(chain_of(values)), *[{"action": "Wait"}] * 4, *picks)
        assert result.verdict == ("unknown" if fields.count(fields[at]) > 1 else "valid"), (seed, values, picks)
        seen[result.verdict] += 1
    assert min(seen["valid"], seen["unknown"]) >= 10
