"""The check of a log agrees with a brute force, and does the same work for every line."""

import json
import random
from collections import Counter, namedtuple
from dataclasses import replace
from types import SimpleNamespace
from typing import get_args

import pytest

from telegraft.dev.sizes import sampled, sized
from telegraft.model_checks.conformance.program_logs import log_audit, search
from telegraft.model_checks.conformance.program_logs.log_audit import LogAudit
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.search import SHOWN_STEPS
from telegraft.model_checks.conformance.program_logs.tests.brute_force import (
    CONSTANTS,
    SAFETY_KINDS,
    UNMET_GOALS,
    Graph,
    Line,
    Rule,
    State,
    Step,
    broken_rules,
    expected_of,
    first_violation,
    questions,
)
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.audit.model_audit import Audit
from telegraft.model_checks.explorer.tests.toys import Edge, Walk
from telegraft.spec.language import Always, EachPair, EachServer, EachServerStep, EachStep, Property, Terminal

NODES = 7
SERVERS = 3
NAMES = ("a", "b", "quiet", "lose")
SILENT = frozenset({"quiet", "lose"})

LOGGED = {"first line", "later line", "last line", "logged, though declared silent", "line after silence"}
UNLOGGED = {"silent before the first line", "silent between lines", "silent after silence"}
REPEATED = {"logged return to a state", "silent return to a state", "restart", "action taken before"}

SITUATIONS = {
    Always: {"initial", *LOGGED, *UNLOGGED},
    EachServer: {"initial", *LOGGED, *UNLOGGED},
    EachPair: {"initial", *LOGGED, *UNLOGGED},
    EachStep: {"no change", *LOGGED, *UNLOGGED, *REPEATED},
    EachServerStep: {*LOGGED, *UNLOGGED, *REPEATED},
    Terminal: LOGGED - {"first line"},
}
"""The steps in which each kind of property must have been the first to fail."""

CASES_PER_SITUATION = sized(8, 30)
"""The rare situations need many seeds. The common ones would take most of the time, so their check stops here."""


def validated(specification, records, folder):
    log = folder / "log.jsonl"
    log.write_text("".join(json.dumps(record) + "\n" for record in records))
    return validate(LogModel(ModelInstance("model", specification, CONSTANTS)), log, lambda text: None)


def check(walk, steps, folder):
    return validated(walk, [{"action": f"{name}(_)", "state": state} for name, state in steps], folder)


def compare(graph, log, folder):
    """Assert that the verdict, the line and the violated property are the brute force's, and return its result."""
    expected = expected_of(graph, log)
    result = validated(graph, [line.record() for line in log], folder)
    assert (result.verdict, result.line) == ("invalid" if expected.line else "valid", expected.line), (graph, log)

    first_steps = [first_violation(graph, behavior) for behavior in expected.unsafe]
    names = {rule.name for step in first_steps for rule in broken_rules(graph, step)}
    assert result.violated in (names or {None}), (graph, log)
    return expected


def random_behavior(states, silent, draw):
    """Return steps to new states or back, of which the last is logged. Any number of them may be silent in a row."""
    behavior = [Step(None, None, states[0])]
    for node in range(1, draw.randint(4, NODES)):
        visited = [step.after.node for step in behavior]
        action = Edge(draw.choice(NAMES), node if draw.random() < 0.7 else draw.choice(visited))
        if node > 2 and draw.random() < 0.15:
            action = draw.choice(behavior[1:]).action
        is_logged = action.name not in silent or draw.random() < 0.2
        behavior.append(Step(behavior[-1].after, action, states[action.target], is_logged))
    behavior[-1] = behavior[-1]._replace(is_logged=True)
    return behavior


def random_model(draw):
    """Return a model without rules, and one of its behaviors. A few other edges may explain the same log."""
    states = [State(node, tuple(draw.choices(range(8), k=SERVERS))) for node in range(NODES)]
    silent = SILENT if draw.random() < 0.9 else frozenset()
    behavior = random_behavior(states, silent, draw)

    edges = [set() for _ in states]
    for step in behavior[1:]:
        edges[step.before.node].add(step.action)
    for step in draw.choices(behavior[1:], k=draw.randrange(4)):
        edges[step.before.node].add(Edge(draw.choice(NAMES), draw.randrange(NODES)))

    starts = draw.choice(((0,), (0,), (0, 1), (1, 0)))
    bound = draw.choice((0, 1, 2, 2, 3, 3, 3, 3))
    return Graph(states, list(map(sorted, edges)), starts, SILENT=silent, MAX_SILENT_STEPS=bound), behavior


def random_log(behavior, draw):
    """Return the lines of a behavior. Many omit the next state, and a few have a wrong one."""
    log = []
    for step in behavior:
        if step.is_logged:
            target = step.action.target if draw.random() < 0.95 else draw.randrange(NODES)
            log.append(Line(step.action.name, draw.choice((None, target)), draw.choice((None, target))))
    return log


def with_rule(graph, rule, draw):
    """Return the model with this rule, among others of every kind that nothing breaks."""
    rules = [rule, *(Rule(kind, ()) for kind in SAFETY_KINDS)]
    draw.shuffle(rules)
    return replace(graph, rules=tuple(rules))


def situations_of(graph, behavior, line_count):
    """Return what is special about the first step of a behavior that breaks a rule."""
    step = first_violation(graph, behavior)
    if step.action is None:
        return {"initial"}

    earlier = behavior[: behavior.index(step)]
    earlier_lines = sum(one.is_logged for one in earlier)
    follows_silence = len(earlier) > 1 and not earlier[-1].is_logged
    is_return = step.after != step.before and step.after in [one.after for one in earlier]
    situations = {
        "no change": step.after == step.before,
        "restart": is_return and step.after == earlier[0].after,
        "action taken before": step.action in [one.action for one in earlier],
    }
    if step.is_logged:
        situations |= {
            "first line": not earlier_lines,
            "later line": earlier_lines,
            "last line": earlier_lines + 1 == line_count,
            "logged, though declared silent": step.action.name in graph.SILENT,
            "line after silence": follows_silence,
            "logged return to a state": is_return,
        }
    else:
        situations |= {
            "silent before the first line": not earlier_lines,
            "silent between lines": earlier_lines,
            "silent after silence": follows_silence,
            "silent return to a state": is_return,
        }
    return {name for name, applies in situations.items() if applies}


def deciding_situations(graph, log):
    """Return the situations that all behaviors share which explain the log as far as it goes."""
    expected = expected_of(graph, log)
    if expected.line is None:
        return {"valid by another behavior"}
    if not expected.unsafe:
        return {"unexplained"}
    return set.intersection(*(situations_of(graph, behavior, len(log)) for behavior in expected.unsafe))


def test_brute_force_knows_every_kind_of_property():
    assert {*SAFETY_KINDS, *map(type, UNMET_GOALS)} == set(get_args(Property))


@pytest.mark.long
@sampled("Always", "EachStep")
@pytest.mark.parametrize("kind", SAFETY_KINDS)
def test_verdict_and_line_match_brute_force_whichever_step_is_forbidden(tmp_path, kind):
    cases = Counter()
    for seed in range(120):
        draw = random.Random(f"{kind.__name__} {seed}")
        allowing, behavior = random_model(draw)
        log = random_log(behavior, draw)
        for step in behavior:
            if not (arguments := questions(kind, step)):
                continue

            graph = with_rule(allowing, Rule(kind, draw.choice(arguments)), draw)
            situations = deciding_situations(graph, log)
            if any(cases[name] < CASES_PER_SITUATION for name in situations):
                compare(graph, log, tmp_path)
                cases.update(situations)

    required = {"valid by another behavior", "unexplained", *SITUATIONS[kind]}
    assert {name: cases[name] for name in required if cases[name] < 2} == {}


@pytest.mark.long
def test_verdict_and_line_match_brute_force_with_two_rules(tmp_path):
    cases = Counter()
    for seed in range(200):
        draw = random.Random(seed)
        graph, behavior = random_model(draw)
        log = random_log(behavior, draw)
        states = graph.states
        steps = [Step(one, edge, states[edge.target]) for one in states for edge in graph.edges[one.node]]
        rules = [Rule(kind, one) for step in steps for kind in SAFETY_KINDS for one in questions(kind, step)]

        expected = compare(replace(graph, rules=tuple(draw.sample(rules, 2))), log, tmp_path)
        cases[expected.line is None, bool(expected.unsafe)] += 1
    assert len(cases) == 3
    assert min(cases.values()) >= 10


@pytest.mark.long
@pytest.mark.parametrize("kind", SAFETY_KINDS)
@pytest.mark.parametrize("last_logged", [1, 2 * SHOWN_STEPS], ids=["last line", "last lines"])
def test_violation_is_found_at_each_step_of_a_behavior_that_is_longer_than_its_report(tmp_path, kind, last_logged):
    length = 2 * SHOWN_STEPS + 3
    states = [State(node, (node,) * SERVERS) for node in range(length + 1)]
    edges = [[Edge("a" if length - node <= last_logged else "quiet", node + 1)] for node in range(length)]
    chain = Graph(states, [*edges, []], SILENT=SILENT, MAX_SILENT_STEPS=length)

    for node in [length] if kind is Terminal else (1, 3, SHOWN_STEPS + 4, length - 1, length):
        step = Step(states[node - 1], edges[node - 1][0], states[node])
        rule = Rule(kind, questions(kind, step)[-1])
        assert compare(replace(chain, rules=(rule,)), [Line("a")] * last_logged, tmp_path).unsafe


def test_deterministic_model_takes_one_step_per_line_and_keeps_only_the_last(tmp_path, monkeypatch):
    monkeypatch.setattr(Audit, "start", lambda *given: None)
    monkeypatch.setattr(LogAudit, "before_step", lambda *given: None)
    calls = []

    class CountedWalk(Walk):
        def step(self, constants, state, action):
            calls.append(action)
            return action.target

    result = check(CountedWalk({0: (("a", 1),), 1: (("a", 0),)}), [("a", None)] * 500, tmp_path)
    assert (result.verdict, result.most_states) == ("valid", 1)
    assert len(calls) == 500 + 2  # the search for the names of actions takes each edge once
    assert len(result.shown.trail) == SHOWN_STEPS + 1


@pytest.mark.parametrize("place", ["state", "args"])
@pytest.mark.parametrize("logged", [0, 0.0, False, "", []], ids=repr)
def test_zero_or_empty_value_is_compared_like_any_other(tmp_path, place, logged):
    class Unbounded(Walk):
        def within(self, constants, state):
            return None

    def verdict_for(value):
        record = {"action": "a", "args": ["_"], place: logged if place == "state" else [logged]}
        return validated(Unbounded({1: (("a", value),)}, starts=(1,)), [record], tmp_path).verdict

    assert verdict_for(() if logged == [] else logged) == "valid"
    assert verdict_for(7) == "invalid"


@pytest.mark.parametrize("outcome", ["Yes", "No"])
def test_states_that_differ_only_in_a_class_are_both_kept(tmp_path, outcome):
    votes = [namedtuple(name, "round")(1) for name in ("Yes", "No")]

    class Announcement(Walk):
        def actions(self, constants, state):
            return [f"{type(state).__name__}(_)"]

        def step(self, constants, state, action):
            return state._replace(round=2)

        def within(self, constants, state):
            return None

    assert check(Announcement({}, starts=votes), [(outcome, None)], tmp_path).verdict == "valid"


@pytest.mark.parametrize(("targets", "verdict"), [(3, "valid"), (4, "unknown")])
def test_log_may_be_explained_by_exactly_the_allowed_number_of_states(tmp_path, monkeypatch, targets, verdict):
    monkeypatch.setattr(Graph, "MAX_TRACE_STATES", 3, raising=False)
    states = [State(node, (node,) * SERVERS) for node in range(targets)]
    graph = Graph(states, [[Edge("a", node) for node in range(targets)]] * targets)
    assert validated(graph, [Line("a").record()], tmp_path).verdict == verdict


def test_audit_examines_the_first_50_uses_of_an_action_and_then_every_97th(monkeypatch):
    examined = []
    findings = SimpleNamespace(examine=lambda state: None, examine_step=lambda state, action: examined.append(state))
    monkeypatch.setattr(log_audit, "audit_model", lambda *arguments: findings)
    audit = LogAudit(SimpleNamespace(specification=None, constants=None), (), ())
    for use in range(1, 200):
        audit.before_step(use, Edge("a", 0))
    assert examined == [*range(1, 51), 97, 194]


@pytest.mark.parametrize("silent", [set(), {"Tick"}])
def test_the_only_state_that_explains_a_line_gets_no_key(tmp_path, monkeypatch, silent):
    keyed = []
    monkeypatch.setattr(search, "exact", lambda state: keyed.append(state) or state)
    model = SimpleNamespace(
        SILENT=silent,
        initial=lambda constants: [0],
        actions=lambda constants, state: ["Add"] if state else ["Add", "Tick"],
        step=lambda constants, state, action: state + (action == "Add"),
        properties=lambda constants: [],
        within=lambda constants, state: "large" if state > 3 else None,
    )
    assert validated(model, [{"action": "Add"}] * 100, tmp_path).verdict == "valid"
    assert set(keyed) <= {0}
