"""Path files round-trip, and a changed file or specification is rejected at the first differing step."""

import json
from collections.abc import Callable
from pathlib import Path as File
from typing import Any, NamedTuple

import pytest

from telegraft.model_checks.counterexamples.path_file import PathFileError, dumps, loads, read, write
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.counterexamples.tests import lock, paths
from telegraft.model_checks.counterexamples.tests.golden_traces import staying
from telegraft.model_checks.counterexamples.tests.lock import Constants
from telegraft.model_checks.explorer.result import Path
from telegraft.spec.language import Disabled

SUBJECT = ModelInstance("lock", lock, Constants())
PATHS: dict[str, tuple[Constants, Callable[[], Path]]] = {
    "two_holders": (paths.BUGGY, paths.two_holders),
    "never_served": (paths.LOSSY, paths.never_served),
    "doubled": (paths.LOSSY, paths.doubled),
    "staying": (paths.LOSSY, staying),
    "overwritten": (paths.FORGETFUL, paths.overwritten),
}


def find(name: str) -> ModelInstance:
    if name != "lock":
        raise LookupError(f"no profile is named {name}: there are lock")
    return SUBJECT


def written(name: str) -> dict[str, Any]:
    constants, path = PATHS[name]
    record = json.loads(dumps(SUBJECT._replace(constants=constants), path()))
    assert isinstance(record, dict)
    return record


def refused(record: dict[str, Any] | str) -> PathFileError:
    with pytest.raises(PathFileError) as caught:
        loads(record if isinstance(record, str) else json.dumps(record), find)
    return caught.value


@pytest.mark.parametrize("name", PATHS)
def test_a_path_round_trips_through_its_file(name: str, tmp_path: File) -> None:
    constants, path = PATHS[name]
    file = tmp_path / "path.json"
    write(file, SUBJECT._replace(constants=constants), path())
    subject, again = read(file, find)
    assert (subject.constants, again) == (constants, path())


def test_a_path_file_is_readable_and_names_its_violation() -> None:
    lines = dumps(SUBJECT._replace(constants=paths.BUGGY), paths.two_holders()).splitlines()
    assert lines[2] == '  "profile": "lock",'
    assert lines[4].startswith('  "constants": {"servers": 2, "max_uses": 2, "lossy": false,')
    assert sum('"action": ' in line for line in lines) == 5
    assert json.loads("\n".join(lines))["violated"] == ["MutualExclusion", "OneToken"]


@pytest.mark.long
@pytest.mark.parametrize("name", PATHS)
def test_a_dropped_step_is_rejected(name: str) -> None:
    steps = len(written(name)["steps"])
    for position in range(steps):
        record = written(name)
        del record["steps"][position]
        if position == steps - 1 and record["loop"] is None:
            loads(json.dumps(record), find)  # a shorter path is a path
            continue
        error = refused(record)
        assert error.step is not None
        assert error.step <= max(position + 1, 1)
        assert str(error).startswith(f"step {error.step}: ")


@pytest.mark.long
@pytest.mark.parametrize("name", PATHS)
def test_swapped_steps_are_rejected_where_they_stand(name: str) -> None:
    for position in range(len(written(name)["steps"]) - 1):
        record = written(name)
        steps = record["steps"]
        steps[position], steps[position + 1] = steps[position + 1], steps[position]
        assert refused(record).step == position + 1


def test_swapped_actions_are_rejected_even_if_both_orders_are_possible() -> None:
    record = written("two_holders")
    first, second = record["steps"][3], record["steps"][4]  # Use(1) and Use(2) commute
    first["action"], second["action"] = second["action"], first["action"]
    error = refused(record)
    assert error.step == 4
    assert "Use(2) leads to another state" in str(error)


@pytest.mark.parametrize("name", PATHS)
@pytest.mark.parametrize("constant", Constants._fields)
def test_a_changed_constant_is_rejected(name: str, constant: str) -> None:
    record = written(name)
    value = record["constants"][constant]
    record["constants"][constant] = (not value) if isinstance(value, bool) else value + 1
    assert "were changed after it was written" in str(refused(record))


def test_a_specification_that_changed_is_reported_with_its_step(monkeypatch: pytest.MonkeyPatch) -> None:
    record = json.dumps(written("doubled"))
    step = lock.step

    def counts_twice(constants: Any, state: Any, action: Any) -> Any:
        after = step(constants, state, action)
        if not isinstance(action, lock.Use):
            return after
        server = after.servers[action.server - 1]
        return lock._with(after, action.server, server._replace(uses=(server.uses or 0) + 1))

    monkeypatch.setattr(lock, "step", counts_twice)
    error = refused(record)
    assert error.step == 5
    assert "step 5: Use(2) leads to another state" in str(error)


def test_a_guard_that_was_added_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    record = json.dumps(written("two_holders"))
    step = lock.step

    def stricter(constants: Any, state: Any, action: Any) -> Any:
        if isinstance(action, lock.Use) and any(server.role is lock.Role.HOLDING for server in state.servers):
            raise Disabled("nobody uses the token")
        return step(constants, state, action)

    monkeypatch.setattr(lock, "step", stricter)
    assert str(refused(record)) == "step 5: Use(2) is not enabled; the guard that failed: nobody uses the token"


def test_a_constant_that_came_later_is_that_of_the_profile() -> None:
    """The file is from before the bug ``forgets_log`` could be injected."""

    class Before(NamedTuple):
        servers: int = 2
        max_uses: int = 2
        lossy: bool = False
        keeps_token: bool = True

    text = dumps(SUBJECT._replace(constants=Before()), paths.two_holders())
    assert loads(text, find) == (SUBJECT._replace(constants=paths.BUGGY), paths.two_holders())


def test_a_constant_may_be_of_a_class_that_the_specification_does_not_know() -> None:
    """It is that of the profile's own constants."""

    class Features(NamedTuple):
        doubles: bool = False

    class Featured(NamedTuple):
        servers: int = 2
        max_uses: int = 2
        lossy: bool = False
        keeps_token: bool = True
        forgets_log: bool = False
        features: Features = Features()

    subject = SUBJECT._replace(constants=Featured(features=Features(doubles=True)))
    text = dumps(subject, paths.two_holders())
    assert loads(text, lambda name: subject._replace(constants=Featured())) == (subject, paths.two_holders())


@pytest.mark.parametrize("function", ["initial", "step", "properties"])
def test_constants_that_break_the_specification_are_a_file_error(
    function: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """But what it stumbles over with its own constants is its own."""
    foreign = dumps(SUBJECT._replace(constants=paths.BUGGY), paths.two_holders())
    own = dumps(SUBJECT, Path((next(lock.initial(Constants())),), ()))

    def stumbling(*arguments: Any) -> Any:
        raise ZeroDivisionError("division by zero")

    monkeypatch.setattr(lock, function, stumbling)
    words = "the specification fails with its constants (ZeroDivisionError: division by zero); restore the"
    assert words in str(refused(foreign))
    if function == "initial":
        with pytest.raises(ZeroDivisionError):
            loads(own, find)


@pytest.mark.parametrize(
    ("text", "explanation"),
    [
        ("", "not a path file"),
        ("{", "not a path file"),
        ("[]", "not a path file"),
        ("{}", "missing required field `format`"),
        ("[" * 100_000, "not a path file"),
        (json.dumps({**written("doubled"), "format": "x"}), "its format is 'x'"),
        (json.dumps({**written("doubled"), "more": 1}), "unknown field `more`"),
        (json.dumps({**written("doubled"), "steps": [{"action": 1, "digest": ""}]}), "$.steps[0].action"),
    ],
)
def test_an_invalid_file_is_rejected(text: str, explanation: str) -> None:
    assert explanation in str(refused(text))


def test_a_file_that_is_too_large_is_not_read(tmp_path: File, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("telegraft.model_checks.counterexamples.path_file.FILE_MAX_BYTES", 10)
    (tmp_path / "f").write_text(" " * 11)
    with pytest.raises(PathFileError, match="more than 10 bytes"):
        read(tmp_path / "f", find)


def test_an_unknown_profile_is_reported() -> None:
    subject = SUBJECT._replace(profile="lok", constants=paths.BUGGY)
    with pytest.raises(PathFileError, match="no profile is named lok: there are lock"):
        loads(dumps(subject, paths.two_holders()), find)


def test_actions_are_never_executed() -> None:
    record = written("two_holders")
    record["steps"][0]["action"] = "__import__('os').abort()"
    assert refused(record).step == 1
