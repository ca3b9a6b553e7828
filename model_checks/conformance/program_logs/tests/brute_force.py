"""Small models whose safety properties each forbid one thing, and the verdict on a log by trying every behavior.

The brute force shares no code with the check. It lists what each kind of property is asked about a step, as
``telegraft.spec.language`` defines that, and looks for the forbidden answer in the list.
"""

from dataclasses import dataclass
from typing import Any, NamedTuple

from telegraft.model_checks.explorer.tests.toys import Edge
from telegraft.spec.language import (
    Always,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Eventually,
    EventuallyAlways,
    Sometimes,
    SometimesStep,
    Terminal,
)

SAFETY_KINDS = (Always, EachServer, EachPair, EachStep, EachServerStep, Terminal)

UNMET_GOALS = (
    Sometimes("goal", "", lambda *arguments: False),
    SometimesStep("step goal", "", lambda *arguments: False),
    Eventually("liveness", "", lambda *arguments: True, lambda *arguments: False),
    EventuallyAlways("convergence", "", lambda *arguments: False),
)
"""No log can violate these, because it may end anywhere."""

CONSTANTS = "constants"


class State(NamedTuple):
    node: int
    servers: tuple[int, ...]


class Step(NamedTuple):
    """A step of a behavior. The first has only a state ``after`` it."""

    before: State | None
    action: Edge | None
    after: State
    is_logged: bool = False


class Line(NamedTuple):
    """A line of a log, which may give the next node as the action's argument, as a field of the state, or both."""

    name: str
    target: int | None = None
    node: int | None = None

    def fits(self, action):
        return self.name == action.name and {self.target, self.node} <= {None, action.target}

    def record(self):
        argument = "_" if self.target is None else self.target
        state = None if self.node is None else {"node": self.node}
        return {"action": self.name, "args": [argument], "state": state}


class Rule(NamedTuple):
    """A safety property that is false for exactly these arguments. Without any, it always holds."""

    kind: type
    forbidden: tuple[Any, ...]

    @property
    def name(self):
        return f"{self.kind.__name__} {self.forbidden}"

    def holds(self, *arguments):
        return arguments != (CONSTANTS, *self.forbidden)


@dataclass(frozen=True)
class Graph:
    """A model with numbered states. It exceeds its bounds everywhere, which must not matter for a log."""

    states: list[State]
    edges: list[list[Edge]]
    starts: tuple[int, ...] = (0,)
    rules: tuple[Rule, ...] = ()
    SILENT: frozenset[str] = frozenset()
    MAX_SILENT_STEPS: int = 0

    def initial(self, constants):
        return [self.states[node] for node in self.starts]

    def actions(self, constants, state):
        return self.edges[state.node]

    def step(self, constants, state, action):
        return self.states[action.target]

    def properties(self, constants):
        return [*UNMET_GOALS, *(rule.kind(rule.name, "", rule.holds) for rule in self.rules)]

    def within(self, constants, state):
        return "bound"


def questions(kind, step):
    """Return the arguments, without the constants, for which a kind of property can be false in a step."""
    before, action, after, _ = step
    servers = list(enumerate(after.servers, 1))
    if kind in (Always, Terminal):
        return [(after,)]
    if kind is EachServer:
        return servers
    if kind is EachPair:
        return [(*one, *other) for one in servers for other in servers if one < other]
    if action is None:
        return []
    if kind is EachStep:
        return [(before, action, after)]
    assert kind is EachServerStep
    return [(i, old, action, new) for (i, new), old in zip(servers, before.servers, strict=True) if old != new]


def broken_rules(graph, step):
    is_end = not graph.edges[step.after.node]
    rules = [rule for rule in graph.rules if rule.forbidden and (is_end or rule.kind is not Terminal)]
    return [rule for rule in rules if rule.forbidden in questions(rule.kind, step)]


def first_violation(graph, behavior):
    """Return the first step of a behavior that breaks a rule, or None."""
    return next((step for step in behavior if broken_rules(graph, step)), None)


def continuations(graph, behavior, line, silent_steps=0):
    """Yield each way to continue a behavior with silent steps, and then with the step of a line."""
    state = behavior[-1].after
    for action in graph.edges[state.node]:
        after = graph.states[action.target]
        if line.fits(action):
            yield (*behavior, Step(state, action, after, is_logged=True))
        if action.name in graph.SILENT and silent_steps < graph.MAX_SILENT_STEPS:
            yield from continuations(graph, (*behavior, Step(state, action, after)), line, silent_steps + 1)


class Expected(NamedTuple):
    """The first line that no safe behavior explains, and the unsafe ones that do. A valid log has neither."""

    line: int | None
    unsafe: list[tuple[Step, ...]]


def expected_of(graph, log):
    behaviors = [(Step(None, None, state),) for state in graph.initial(CONSTANTS)]
    for number, line in enumerate(log, 1):
        # Loops multiply the behaviors. Those with the same last state and first violation have the same future.
        distinct = {}
        for behavior in behaviors:
            for longer in continuations(graph, behavior, line):
                distinct.setdefault((longer[-1].after, first_violation(graph, longer)), longer)

        behaviors = list(distinct.values())
        if all(violation is not None for _, violation in distinct):
            return Expected(number, behaviors)
    return Expected(None, [])
