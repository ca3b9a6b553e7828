"""Run folders: complete from the start, never shared, and found through their links."""

import json
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

from telegraft.harness.chat.day.params import DayParams
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.saved_runs.run_folder import NotARunFolder, create, load_params, load_schedule

NOON = datetime(2026, 8, 1, 12, tzinfo=UTC)


def make(out: Path, params: ChatParams) -> Path:
    return create(out, params, draw_schedule(params), NOON).path


def test_a_new_folder_has_the_replay_command(tmp_path: Path) -> None:
    params = ChatParams(seed=7, duration_s=12, bug="early-ack")
    path = make(tmp_path, params)
    assert path == tmp_path / "demo" / "20260801T120000Z-7"
    first_line = (path / "replay.txt").read_text().splitlines()[0]
    assert first_line == f"telegraft demo --seed 7 --duration 12 --bug early-ack --out {tmp_path}"
    assert json.loads((path / "params.json").read_text())["seed"] == 7
    assert (path / "schedule.json").read_bytes() == draw_schedule(params).encode()


def test_latest_points_at_the_newest_run_and_two_runs_of_one_second_do_not_share(tmp_path: Path) -> None:
    first, second = make(tmp_path, ChatParams(seed=7)), make(tmp_path, ChatParams(seed=7))
    assert first != second
    assert (tmp_path / "latest").resolve() == second.resolve()
    other = make(tmp_path, ChatParams(name="long", seed=8))
    assert (tmp_path / "latest").resolve() == other.resolve()
    assert (tmp_path / "demo" / "latest").resolve() == second.resolve()


def test_saved_parameters_are_loaded_for_a_replay(tmp_path: Path) -> None:
    params = ChatParams(name="mine", seed=9, nodes=5, clients=2, faults=("kill", "pause"), rate_per_client=3)
    assert load_params(make(tmp_path, params)) == params


def test_scripted_day_is_loaded_with_its_own_parameter_type(tmp_path: Path) -> None:
    params = DayParams(seed=9, duration_scale=0.1)
    path = make(tmp_path, params)
    assert load_params(path) == params
    written = json.loads((path / "params.json").read_text())
    assert written.pop("kind") == "day"
    del written["format"]
    (path / "params.json").write_text(json.dumps(written))  # as folders were before they had a kind
    assert load_params(path) == params


def test_unknown_run_kind_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "params.json").write_text('{"kind": "week", "seed": 1}')
    with pytest.raises(NotARunFolder, match="unknown run kind 'week'; expected one of run, day"):
        load_params(tmp_path)


def test_a_run_with_choices_of_its_own_is_replayed_by_harness_run() -> None:
    params = ChatParams(name="mine", seed=9, clients=2, faults=())
    command = params.replay_command(Path("runs"))
    assert command.startswith("telegraft harness run --name mine --seed 9")
    assert "--clients 2" in command
    assert "--faults none" in command


@pytest.mark.parametrize("content", [None, "{", "[]", '{"seed": -1}', "{}"])
def test_a_path_that_is_not_a_run_folder_is_rejected(tmp_path: Path, content: str | None) -> None:
    if content is not None:
        (tmp_path / "params.json").write_text(content)
    with pytest.raises(NotARunFolder, match=str(tmp_path)):
        load_params(tmp_path)


def test_a_schedule_of_an_earlier_release_is_kept_for_a_replay(tmp_path: Path) -> None:
    params = ChatParams(seed=7, duration_s=12)
    drawn = draw_schedule(params)
    earlier = msgspec.structs.replace(drawn, faults=drawn.faults[:-1])
    path = create(tmp_path, params, earlier).path
    assert load_schedule(path, params) == earlier
    assert (path / "replay.txt").read_text().startswith(f"telegraft harness replay {path} --out {tmp_path}\n")
    for change in {"seed": 8}, {"duration_s": 20}, {"nodes": 5}, {"faults": ("kill",)}:
        edited = params.model_copy(update=change)
        assert load_schedule(path, edited) == draw_schedule(edited)
    (path / "schedule.json").write_text("{")
    with pytest.raises(NotARunFolder, match=r"schedule\.json cannot be read"):
        load_schedule(path, params)
    (path / "schedule.json").unlink()
    assert load_schedule(path, params) == drawn
