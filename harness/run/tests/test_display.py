"""The live display, the plain progress lines and the summary of a run."""

import io
import json
import re
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
import trio.testing
from rich.console import Console

from telegraft.harness.chat.params import ChatParams
from telegraft.harness.faults.tests.support import target
from telegraft.harness.report.tests.records import show
from telegraft.harness.run.display import FAULT_COLOR, LiveDisplay, PlainLines, View
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.workloads.recorder import Recorder

RECORD: dict[str, Any] = {
    "verdict": "invalid",
    "reason": "message 'm7' was acknowledged and is gone",
    "class": "lost-write",
    "core": [12, 40],
    "operations": {"send": {"ok": 10, "rejected": 1, "fail": 2, "unknown": 3}},
    "faults": {"kill": 2, "pause": 0},
    "leader_changes": 4,
    "check_s": 0.25,
    "seed": 77,
    "bug": "early-ack",
    "replay": "telegraft demo --seed 77 --duration 30",
    "run_dir": "runs/demo/x",
    "report": "runs/demo/x/report.html",
}


def shown(record: dict[str, Any]) -> str:
    stream = io.StringIO()
    show(record, Console(file=stream, width=100))
    return stream.getvalue()


def test_limit_of_the_harness_is_shown() -> None:
    assert "The harness was slow." in shown(RECORD | {"rate": {"harness_limit": "the harness was slow"}})


def test_a_busy_machine_and_further_doubts_follow_the_reason() -> None:
    record = RECORD | {"verdict": "unknown", "core": [], "reason": "no progress", "doubts": ["no progress", "a", "b"]}
    lines = shown(record | {"machine": {"busy": "the machine was busy: load 9"}}).splitlines()
    assert lines[:5] == [
        "UNKNOWN  The run is inconclusive: no progress.",
        "Other doubts:",
        "  - a",
        "  - b",
        "The machine was busy: load 9.",
    ]


def test_summary_shows_the_violation_and_the_run_files() -> None:
    text = shown(RECORD)
    for part in (
        "INVALID",
        "Message 'm7' was acknowledged and is gone.",
        "#12 and #40",
        "Lost write",
        "kill 2",
        "77",
        RECORD["replay"],
        "report.html",
    ):
        assert part in text
    assert len(text.splitlines()) <= 24


def test_a_command_to_copy_is_one_line_however_long():
    replay = "telegraft harness run --seed 77 " + "--faults kill,pause " * 10
    assert f"replay          {replay}\n" in shown(RECORD | {"replay": replay})


def test_nodes_that_differ_are_not_a_contradiction_of_replies():
    text = shown(RECORD | {"core": [], "class": "not-deterministic"})
    assert "The program is not deterministic" in text
    assert "told its clients" not in text


@pytest.mark.parametrize("word", ["valid", "unknown"])
def test_other_verdicts_name_no_contradiction(word: str) -> None:
    text = shown(RECORD | {"verdict": word, "core": [], "class": ""})
    assert word.upper() in text
    assert "contradiction" not in text


def view() -> View:
    recorder = Recorder(io.BytesIO(), lanes=2)
    recorder.invoke(0, "send", {})
    recorder.complete(0, "ok", {"reply": {"type": "posted"}})
    return View(ChatParams(seed=3, bug="early-ack"), recorder=recorder)


async def test_plain_lines_are_plain_and_progress_comes_every_few_seconds(
    autojump_clock: trio.testing.MockClock,
) -> None:
    stream = io.StringIO()
    lines, seen = PlainLines(Console(file=stream, width=60)), view()
    lines.phase(seen)
    seen.workload_began = trio.current_time()
    for _ in range(48):
        seen.sample()
        lines.refresh(seen)
        await trio.sleep(0.25)
    lines.event(
        seen, "kill -9 of node 2 (leader), [bold]which is a text without markup[/bold], however long", FAULT_COLOR
    )
    output = stream.getvalue()
    assert output.count("1 operations") == 3
    assert "[bold]which is a text without markup[/bold], however long\n" in output
    assert "\x1b" not in output


async def test_a_live_display_shows_the_run_at_every_stage(autojump_clock: trio.testing.MockClock) -> None:
    console = Console(file=io.StringIO(), width=100, force_terminal=True)
    picture, seen = LiveDisplay(console), view()
    picture.phase(seen)
    seen.workload_began = trio.current_time()
    seen.events.append((1.0, "SIGSTOP of node 1", FAULT_COLOR))
    picture.refresh(seen)
    picture.close()
    picture.close()
    plain = Console(file=io.StringIO(), width=100)
    plain.print(picture.render(seen))
    text = plain.file.getvalue()  # type: ignore[attr-defined]
    for part in ("seed 3", "injected bug: early-ack", "SIGSTOP of node 1", "1 operations"):
        assert part in text


@pytest.mark.parametrize("kind", [PlainLines, LiveDisplay])
def test_the_chat_addresses_are_printed_once_as_soon_as_there_are_any(kind):
    console = Console(file=io.StringIO(), width=40)
    display, seen = kind(console), view()
    display.phase(seen)
    assert "http" not in console.file.getvalue()
    seen.status_page, seen.invitation = (
        "http://127.0.0.1:34567/#nodes",
        "Open this link\nhttp://127.0.0.1:34567/#81234567",
    )
    for _ in range(2):
        display.phase(seen)
    display.close()
    lines = console.file.getvalue().splitlines()
    assert lines.count(seen.status_page) == lines.count("http://127.0.0.1:34567/#81234567") == 1


async def test_times_on_the_console_are_those_of_the_history(autojump_clock: trio.testing.MockClock) -> None:
    stream, written = io.StringIO(), io.BytesIO()
    recorder = Recorder(written, lanes=2, clock_ns=lambda: round(trio.current_time() * 1e9))
    seen = View(ChatParams(seed=3), planned_s=30, recorder=recorder)
    await trio.sleep(2)  # the nodes start
    seen.workload_began = trio.current_time()
    await trio.sleep(10)
    recorder.nemesis("kill", {})
    PlainLines(Console(file=stream)).event(seen, "kill -9 of node 2", FAULT_COLOR)
    assert json.loads(written.getvalue())["time"] / 1e9 == pytest.approx(12)
    assert stream.getvalue() == "  12.0 s  kill -9 of node 2\n"
    picture = LiveDisplay(Console(file=stream))
    picture.close()
    Console(file=stream, width=100).print(picture.render(seen))
    assert "  12 of 32 s\n" in re.sub(" +\n", "\n", stream.getvalue())


async def test_progress_never_exceeds_its_total(autojump_clock: trio.testing.MockClock) -> None:
    recorder = Recorder(io.BytesIO(), lanes=2, clock_ns=lambda: round(trio.current_time() * 1e9))
    seen = View(ChatParams(seed=3), planned_s=130, recorder=recorder, workload_began=trio.current_time())
    picture = LiveDisplay(Console(file=io.StringIO()))
    picture.close()
    for wait_s, progress in ((130, "  130 of 130 s"), (62, "starting  192 s")):
        await trio.sleep(wait_s)
        stream = io.StringIO()
        Console(file=stream, width=100).print(picture.render(seen))
        assert progress in stream.getvalue()


async def test_the_rate_is_that_of_the_last_second(autojump_clock: trio.testing.MockClock) -> None:
    seen = view()
    assert seen.recorder is not None
    for _ in range(40):
        for _ in range(5):
            seen.recorder.invoke(1, "read", {})
            seen.recorder.complete(1, "ok", {"reply": {"type": "messages"}})
        seen.sample()
        await trio.sleep(0.1)
    assert seen.rate == pytest.approx(50, rel=0.1)


@pytest.mark.parametrize(
    ("has_leader", "leader", "state", "ending"),
    [
        (True, 2, "up", "/s, leader: node 2"),
        (True, 2, "down", "/s, last leader: node 2 (down)"),
        (True, None, "up", "/s, no leader known"),
        (False, None, "up", "/s"),
    ],
)
async def test_progress_names_only_a_running_leader(has_leader: bool, leader: Any, state: Any, ending: str) -> None:
    stream, seen = io.StringIO(), view()
    seen.params = SystemParams(seed=1, adapter="x", model="set", operations=(), has_leader=has_leader)
    seen.workload_began, seen.cluster = trio.current_time(), cast("Any", target().cluster)
    seen.observer = cast("Any", SimpleNamespace(leader=lambda: leader))
    cast("Any", seen.cluster).nodes[2].state = state
    PlainLines(Console(file=stream)).refresh(seen)
    assert stream.getvalue().endswith(f"{ending}\n")


@pytest.mark.parametrize(
    ("states", "active", "is_checking"),
    [(["down", "up"], {}, False), (["down", "down"], {0: "kill"}, False), (["down", "down"], {}, True)],
)
def test_real_kills_are_not_the_check_of_images_whose_findings_stay_on_the_screen(states, active, is_checking):
    seen = view()
    seen.params = seen.params.model_copy(update={"faults": ("kill", "crash-images")})
    nodes = [SimpleNamespace(state=state, starts=1, crashed="") for state in states]
    seen.cluster = SimpleNamespace(nodes=dict(enumerate(nodes, 1)))
    seen.nemesis = SimpleNamespace(active={index: SimpleNamespace(nodes=()) for index in active})
    assert seen.shows_only_phases == is_checking

    stream = io.StringIO()
    picture = LiveDisplay(Console(file=stream))
    picture.event(seen, "found [bold]", FAULT_COLOR)
    picture.close()
    assert ("found [bold]" in stream.getvalue()) == is_checking
