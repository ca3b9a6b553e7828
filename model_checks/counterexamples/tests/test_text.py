"""Golden texts of traces, with assertions that regenerating the files cannot change."""

import os
import subprocess
import sys
from pathlib import Path as File

import pytest

from telegraft.model_checks.counterexamples.annotated_trace import build_trace
from telegraft.model_checks.counterexamples.tests import lock
from telegraft.model_checks.counterexamples.tests.golden_traces import TRACES, golden_trace
from telegraft.model_checks.counterexamples.tests.lock import Constants, Take, Token, Use
from telegraft.model_checks.counterexamples.text import as_text
from telegraft.model_checks.explorer.result import Path

FOLDER = File(__file__).parent / "golden"


@pytest.mark.parametrize("name", TRACES)
def test_a_trace_matches_its_golden_text(name: str, request: pytest.FixtureRequest) -> None:
    text = as_text(golden_trace(name))
    for point in TRACES[name][2]:
        assert point in text
    file = FOLDER / f"{name}.txt"
    if request.config.getoption("regenerate_golden", default=False):
        file.parent.mkdir(exist_ok=True)
        file.write_text(text, encoding="utf-8")
    assert text == file.read_text(encoding="utf-8"), "if this is as it should be: pytest --regenerate-golden"


def test_every_golden_file_is_a_trace() -> None:
    assert {file.stem for file in FOLDER.glob("*.txt")} == set(TRACES)


@pytest.mark.long
def test_the_same_text_in_every_process() -> None:
    code = (
        "from telegraft.model_checks.counterexamples.tests.golden_traces import golden_trace; "
        "from telegraft.model_checks.counterexamples.text import as_text; "
        "print(as_text(golden_trace('doubled')), end='')"
    )
    for seed in ("0", "4"):
        run = subprocess.run(
            [sys.executable, "-P", "-c", code],
            env={**os.environ, "PYTHONHASHSEED": seed},
            capture_output=True,
            text=True,
            check=True,
        )
        assert run.stdout == (FOLDER / "doubled.txt").read_text(encoding="utf-8")


def test_only_what_changed_is_reported() -> None:
    story = golden_trace("two_holders")
    assert [change.text() for change in story.steps[3].changes] == [
        "servers[1].role: Role.IDLE -> Role.HOLDING",
        "servers[1].uses: 0 -> 1",
        "servers[1].log[1]: + Entry(use=1, by=1)",
    ]
    assert story.steps[3].actor == "server 1"
    assert [arrow.what for arrow in story.steps[1].arrows] == ["receives", "sends"]


def test_a_path_of_one_state_is_rendered() -> None:
    start = next(lock.initial(Constants()))
    story = build_trace(lock, Constants(), Path((start,), ()), "lock")
    assert as_text(story).startswith("No property is violated in these 0 steps.")


def test_a_step_without_changes_is_marked() -> None:
    start = next(lock.initial(Constants()))
    story = build_trace(lock, Constants(), Path((start, start), (Use(1),)), "lock")
    assert "(nothing changes)" in as_text(story)


def test_equal_messages_arrive_in_the_order_of_departure() -> None:
    story = golden_trace("doubled")
    first, second = story.flights[0], story.flights[1]
    assert (first.sent_at, first.arrived_at, second.sent_at, second.copy_of, second.lost_at) == (1, 3, 2, 0, 8)


def test_a_message_that_stays_in_flight_arrives_again() -> None:
    """As in specifications where a message, once sent, may arrive any number of times."""
    state = next(lock.initial(Constants()))._replace(messages=(Token(1, 2, 0),))
    path = Path((state, state, state), (Take(Token(1, 2, 0)), Take(Token(1, 2, 0))))
    flight = build_trace(lock, Constants(), path, "lock").flights[0]
    assert (flight.sent_at, flight.readings, flight.arrived_at, flight.lost_at) == (0, [1, 2], None, None)
