"""Logs of drawn models get the verdicts of a plain oracle, however their classes resemble each other."""

import json
import random
import re
from collections import Counter, defaultdict
from dataclasses import make_dataclass
from types import ModuleType

import pytest

from telegraft.dev.sizes import sized
from telegraft.model_checks.conformance.program_logs import log_audit
from telegraft.model_checks.conformance.program_logs import model as log_model
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.saved_runs import save_runs
from telegraft.model_checks.conformance.program_logs.similar_classes import SimilarClasses
from telegraft.model_checks.conformance.program_logs.tests.drawn_classes import (
    HOLDERS,
    WRAPPERS,
    Model,
    Value,
    denotes,
    drawn_kinds,
    drawn_model,
    drawn_values,
    plain,
    spelled,
)
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.audit.model_audit import Audit
from telegraft.model_checks.explorer.audit.probe import Probe
from telegraft.model_checks.explorer.notation import action_text
from telegraft.model_checks.explorer.result import Path as Run

pytestmark = pytest.mark.long

LOGS_PER_MODEL = 14


def seeds(count):
    return pytest.mark.parametrize("seeds", sized([range(count)], [range(count), range(count, 5 * count)]), ids=str)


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


@seeds(180)
def test_verdict_is_that_of_the_oracle(seeds, check):
    """One checker takes all logs of a model in turn, as it does for a folder."""
    seen = Counter()
    for seed in seeds:
        draw = random.Random(seed)
        model = drawn_model(draw)
        checker = checker_of(model)
        lines = defaultdict(list)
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
            lines[result.verdict].append(model.line(at, logged))

        # One doubtful line decides, wherever it stands among the others.
        for doubtful in lines["unknown"][:2]:
            picks = [doubtful, *lines["valid"]]
            draw.shuffle(picks)
            log = [line for pick in picks for line in (pick, {"action": "Reset"})]
            assert check(checker, *log).verdict == "unknown", (seed, model, picks)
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


@seeds(80)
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
    assert min(seen[True], seen[False]) >= 80


def is_another(value, other):
    """An object with fewer fields may be a part of the value, and so may an empty one."""
    fields, others = ({plain(name) for name in each.kind.fields} for each in (value, other))
    is_same_sort = bool(value.kind.members) == bool(other.kind.members)
    return is_same_sort and value.slot == other.slot and value != other and not others < fields


def drawn_shapes(draw):
    """Return the keys of a collection in each of several states. Between two, it may gain a key, lose one, or both."""
    changes = draw.choice([["keep"], ["keep", "gain"], ["keep", "lose"], ["keep", "replace"], ["gain", "lose"]])
    shapes = [list(range(draw.randint(1, 4)))]
    for new in range(4, draw.randint(6, 9)):
        keys = list(shapes[-1])
        change = draw.choice(changes)
        if change == "replace" or (change == "lose" and len(keys) > 1):
            keys.remove(draw.choice(keys))
        if change in ("gain", "replace"):
            keys.append(new)
        shapes.append(draw.sample(keys, len(keys)))
    return shapes


@seeds(1200)
def test_elements_of_a_collection_share_a_place_unless_it_has_one_shape_in_all_states(seeds):
    """Two classes without fields each occur once, in any state or action, and anywhere in the collection."""
    kinds = [make_dataclass(name, [], frozen=True) for name in ("Committed", "Aborted")]
    seen = Counter()
    for seed in seeds:
        draw = random.Random(seed)
        is_map = draw.random() < 0.5
        shapes = [keys if is_map else range(len(keys)) for keys in drawn_shapes(draw)]
        contents = [dict.fromkeys(keys, 9) for keys in shapes]
        places = set()
        for kind, content in zip(kinds, draw.sample(contents, 2), strict=True):
            key = draw.choice(list(content))
            content[key] = kind()
            places.add(key)

        held = [frozendict(content) if is_map else tuple(content.values()) for content in contents]
        for wrapper in draw.choices(WRAPPERS, k=draw.randrange(2)):
            held = list(map(wrapper.built, held))
        states, actions = (held, []) if draw.random() < 0.7 else ([], [("Send", each) for each in held])

        are_apart = len(places) == 2 and all(set(keys) == set(shapes[0]) for keys in shapes)
        assert set(SimilarClasses(states, actions).names()) == (set() if are_apart else set(kinds)), (seed, held)
        seen[is_map, are_apart] += 1
    assert len(seen) == 4
    assert min(seen.values()) >= 50, seen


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


@seeds(100)
def test_member_beyond_the_surveyed_states_counts_once_a_log_has_led_to_it(seeds, check, monkeypatch):
    monkeypatch.setattr(log_model, "SURVEYED_STATES", 3)
    seen = Counter()
    for seed in seeds:
        draw = random.Random(seed)
        values = [Value(kind, name, 0) for kind in drawn_kinds(draw) for name in kind.members or ()]
        checker = checker_of(chain_of(values))
        met = []
        for _ in range(5 if values else 0):
            picks = [(value, spelled(draw, value)) for value in draw.choices(values, k=2)]
            met += [value for value, _ in picks]
            is_open = any(each.kind is not value.kind and denotes(text, each) for value, text in picks for each in met)

            lines = [{"action": f"Pick({values.index(value)})", "state": [4, text]} for value, text in picks]
            result = check(checker, *[{"action": "Wait"}] * 4, *lines)
            assert result.verdict == ("unknown" if is_open else "valid"), (seed, met, picks)
            seen[result.verdict] += 1
    assert min(seen["valid"], seen["unknown"]) >= 20


class Actions(Model):
    """Each value is an action, and the only one of an initial state."""

    def initial(self, constants):
        return range(len(self.values))

    def actions(self, constants, state):
        return [self.values[state].built()] if state >= 0 else []

    def step(self, constants, state, action):
        return -1 - state

    def rivals(self, value):
        return [kind for kind in super().rivals(value) if kind.name == value.kind.name]


@seeds(120)
def test_action_needs_its_class_if_another_of_its_name_fits(seeds, check, tmp_path):
    seen = Counter()
    for seed in seeds:
        draw = random.Random(seed)
        values = [value._replace(slot=0) for value in drawn_values(draw) if not value.kind.members]
        if not values:
            continue
        model = Actions(values, HOLDERS[0], [], sends=False)
        checker = checker_of(model)
        for at, value in enumerate(values):
            name = draw.choice([None, None, "_", *value.kind.names(), *draw.choice(values).kind.names()[1:]])
            logged = unnamed(value) | ({} if name is None else {"@class": name})
            result = check(checker, {"action": value.kind.name, "args": logged, "state": -1 - at})
            expected = model.verdict(at, logged)
            assert result.verdict == expected or (result.is_unusable and expected == "invalid"), (seed, model, logged)
            seen[result.verdict] += 1

        runs = [Run((at, -1 - at), (value.built(),)) for at, value in enumerate(values)]
        save_runs(ModelInstance("model", model, None), runs, tmp_path / "runs")
        for value, file in zip(values, sorted((tmp_path / "runs").iterdir()), strict=True):
            line = json.loads(file.read_text())
            assert ("@class" in line["args"]) == bool(model.also_fitting(value, unnamed(value))), (seed, model, line)
            assert check(checker, line).verdict == "valid", (seed, model, line)
    assert min(seen["valid"], seen["invalid"], seen["unknown"]) >= 10, seen


@seeds(60)
def test_printed_action_fits_only_its_own_class_and_data(seeds, check):
    seen = Counter()
    for seed in seeds:
        draw = random.Random(seed)
        drawn = drawn_model(draw)
        kinds = {value.kind.name: value.kind for value in drawn.values if not value.kind.members}
        values = [value for value in drawn.values if kinds.get(value.kind.name) is value.kind]
        model = Model(values, drawn.holder, drawn.wrappers, sends=True)
        checker = checker_of(model)
        for at, value in enumerate(values):
            other = draw.choice((at, draw.randrange(len(values))))
            result = check(checker, {"action": action_text(("Pick", at, model.held[other]))})
            assert result.verdict == ("valid" if values[other] == value else "invalid"), (seed, model, at, other)
            seen[result.verdict] += 1
    assert min(seen["valid"], seen["invalid"]) >= 20
