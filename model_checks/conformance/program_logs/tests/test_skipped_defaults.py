"""A list of arguments starts at an action's first field, even if that has its default."""

from typing import NamedTuple

from telegraft.model_checks.conformance.program_logs.logged_step import LoggedStep


class Action(NamedTuple):
    name: str
    source: int = 0
    target: int = 0


def test_one_argument_is_the_first_field():
    step = LoggedStep(1, "Move", "Move", (1,), {}, None, {})
    assert step.denotes(Action("Move", source=1))
    assert not step.denotes(Action("Move", target=1))


def test_printed_action_skips_defaults_as_a_counterexample_does():
    assert LoggedStep(1, "Move(1)", "Move", (1,), {}, None, {}).denotes(Action("Move", target=1))
