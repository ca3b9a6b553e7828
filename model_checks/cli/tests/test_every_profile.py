"""A path of every profile can be saved, loaded, replayed and queried with ``why``."""

import json
from itertools import count
from pathlib import Path as File
from typing import Any

import msgspec
import pytest
from typer.testing import CliRunner, Result

from telegraft.dev.sizes import sampled
from telegraft.model_checks import profiles
from telegraft.model_checks.cli import model_app
from telegraft.model_checks.cli.saved_paths import find_model
from telegraft.model_checks.counterexamples import disabled_actions, path_file
from telegraft.model_checks.counterexamples.path_file import read, write
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.notation import Vocabulary, action_text, digest_of, text_of
from telegraft.model_checks.explorer.result import Path
from telegraft.spec import raft

pytestmark = pytest.mark.long

NAMES = ("two-phase-3", *profiles.PROFILES)

STEPS = 12
"""Enough for a leader and what it does, in every profile."""


def walk(model: ModelInstance) -> Path:
    """Some steps within the bounds, each of the kind that was taken least so far: varied, and always the same."""
    specification, constants = model.specification, model.constants
    states: list[Any] = [next(iter(specification.initial(constants)))]
    actions: list[Any] = []
    taken: dict[str, int] = {}
    while len(actions) < STEPS:
        possible = [
            (taken.get(action.name, 0), number, action, after)
            for number, action in zip(count(), specification.actions(constants, states[-1]), strict=False)
            if specification.within(constants, after := specification.step(constants, states[-1], action)) is None
        ]
        if not possible:
            break
        _, _, action, after = min(possible, key=lambda one: one[:2])
        taken[action.name] = taken.get(action.name, 0) + 1
        states.append(after)
        actions.append(action)
    return Path(tuple(states), tuple(actions))


def run(*arguments: str | File) -> Result:
    return CliRunner().invoke(model_app, [str(argument) for argument in arguments])


@sampled("figure-8", "chat")
@pytest.mark.parametrize("name", NAMES)
def test_a_path_is_saved_loaded_replayed_and_asked_about(
    name: str, tmp_path: File, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disabled_actions, "EXAMPLE_STATES", 20)  # the path itself has the examples
    model = find_model(name)
    path = walk(model)
    assert path.actions
    file = tmp_path / "path.json"
    write(file, model, path)
    assert read(file, find_model) == (model, path)
    enabled = [action for state in path.states for action in model.specification.actions(model.constants, state)]
    by_hand = Vocabulary(model.specification, enabled)
    for action in enabled:
        assert by_hand.action(action_text(action)) == action
        if model.specification is raft:
            assert by_hand.action(repr(action)) == action, "as the specification prints it"
    replayed = run("replay", file, "--json")
    assert replayed.exit_code == 0, replayed.output
    assert json.loads(replayed.stdout)["steps"] == [action_text(action) for action in path.actions]
    last = action_text(path.actions[-1])
    reported = run("why", file, last, "--at", str(len(path.actions) - 1))
    assert (reported.exit_code, reported.stdout) == (0, f"At step {len(path.actions) - 1}, {last} is enabled.\n"), (
        reported.output
    )


@pytest.mark.parametrize(
    ("constant", "value"),
    [("servers", "(1, 2)"), ("servers", 0), ("features", "(1, 2)"), ("features", None), ("voters", "(8,)")],
)
def test_constants_that_the_specification_cannot_use_are_rejected(constant, value, tmp_path):
    """The head of the file is computed anew, as by somebody who knows how."""
    model = find_model("replication")
    file = tmp_path / "path.json"
    write(file, model, walk(model))
    record = msgspec.json.decode(file.read_bytes(), type=path_file.PathRecord)
    record.constants[constant] = value
    record.head = path_file._header_digest(record)
    start = next(iter(model.specification.initial(model.constants)))
    record.start = digest_of(record.head, text_of(start))
    file.write_bytes(msgspec.json.encode(record))
    refused = run("replay", file)
    assert (refused.exit_code, refused.stdout) == (2, "")
    assert "error: " in refused.stderr
    assert isinstance(refused.exception, SystemExit)
