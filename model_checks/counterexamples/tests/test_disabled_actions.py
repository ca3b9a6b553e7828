"""Why an action is not enabled: the first guard that fails, for every action of every state of a path."""

from collections import namedtuple
from types import SimpleNamespace
from typing import Any

import pytest

from telegraft.model_checks.counterexamples.disabled_actions import (
    Enablement,
    Survey,
    actions_near_start,
    explain_action,
    vocabulary_of,
)
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.counterexamples.tests import lock, paths
from telegraft.model_checks.counterexamples.tests.lock import Ask, Constants, Give, Leave, Request, Use
from telegraft.model_checks.explorer.notation import NotationError, action_text
from telegraft.spec.language import Disabled

SUBJECT = ModelInstance("lock", lock, paths.BUGGY)


def test_the_first_guard_that_fails_is_reported() -> None:
    path = paths.two_holders()
    explanation = [explain_action(SUBJECT, state, Use(2)).text() for state in path.states]
    assert explanation[:3] == ["Use(2) is not enabled; the guard that failed: server has the token"] * 3
    assert explanation[3:5] == ["Use(2) is enabled"] * 2
    assert explanation[5] == "Use(2) is not enabled; the guard that failed: server does not use the token yet"
    # Two guards fail for this one: the request is for another server, which comes first, and there is no token.
    given = Give(2, Request(2, 1))
    assert explain_action(SUBJECT, path.states[1], given).reason == "the request is for this server"


def test_explanations_agree_with_step_in_every_state_of_a_path() -> None:
    path = paths.doubled()
    subject = SUBJECT._replace(constants=paths.LOSSY)
    known = actions_near_start(subject)
    kinds = set()
    states: tuple[Any, ...] = path.states
    for state in states:
        enabled = {action_text(action) for action in lock.actions(paths.LOSSY, state)}
        for action in known:
            explanation = explain_action(subject, state, action)
            kinds.add(explanation.enablement)
            assert (explanation.enablement is Enablement.ENABLED) == (action_text(action) in enabled)
            if explanation.enablement is Enablement.DISABLED:
                with pytest.raises(Disabled, match=explanation.reason):
                    lock.step(paths.LOSSY, state, action)
    assert kinds == {Enablement.ENABLED, Enablement.DISABLED}


def test_a_step_beyond_a_bound_is_reported() -> None:
    subject = SUBJECT._replace(constants=Constants(max_uses=0))
    start = next(lock.initial(subject.constants))
    assert explain_action(subject, start, Use(1)).text() == "Use(1) is enabled; it leads outside the bound max_uses"


def test_invalid_parameters_are_explained() -> None:
    start = next(lock.initial(paths.BUGGY))
    assert explain_action(SUBJECT, start, Ask(9, 1)).text().endswith("the guard that failed: there is a server 9")
    explanation = explain_action(SUBJECT, start, Ask("x", 1))  # type: ignore[arg-type]
    assert explanation.text() == (
        "Ask(x, 1) is not an action of this model: its step raises TypeError: "
        "'<=' not supported between instances of 'int' and 'str'"
    )


def test_an_enabled_but_unlisted_action_is_explained() -> None:
    class Contradicting:
        def __getattr__(self, name: str) -> Any:
            return getattr(lock, name)

        def actions(self, constants: Any, state: Any) -> list[Any]:
            return []

    start = next(lock.initial(paths.BUGGY))
    explanation = explain_action(ModelInstance("x", Contradicting(), paths.BUGGY), start, Use(1))
    assert explanation.enablement is Enablement.NO_ACTION
    assert "not among the enabled actions" in explanation.text()


def test_examples_are_found_along_the_path_and_around_the_beginning() -> None:
    path = paths.two_holders()
    vocabulary = vocabulary_of(SUBJECT, path.states[:1], path.actions[:1])
    assert vocabulary.action_names() == ["Ask", "Give", "Leave", "Take", "Use"]
    assert explain_action(SUBJECT, path.states[0], vocabulary.action("Leave(1)")).reason == "server uses the token"
    with pytest.raises(NotationError, match="no action is named Leav: did you mean Leave"):
        vocabulary.action("Leav(1)")


def test_actions_near_the_start_are_sorted() -> None:
    texts = [action_text(action) for action in actions_near_start(SUBJECT)]
    assert texts == sorted(texts)
    assert len(set(texts)) == len(texts)
    assert action_text(Leave(2)) in texts


def test_survey_keeps_one_example_of_an_action_that_every_state_enables() -> None:
    one, namesake = (namedtuple("Done", "at", module=module)(1) for module in ("worker", "leader"))
    actions = [("Set", 1), ("Set", True), ["Set", 1], ("Tell", one)]
    counter = SimpleNamespace(
        actions=lambda constants, state: actions if state < 9 else [("Tell", namesake)],
        step=lambda constants, state, action: min(state + 1, 9),
        within=lambda constants, state: None,
    )
    survey = Survey()
    survey.run(ModelInstance("counter", counter, None), [0], 100)
    assert len(survey.states) == 10
    assert list(map(repr, survey.offered)) == list(map(repr, [*actions, ("Tell", namesake)]))
