"""The parts of the scripted day that need no cluster: write gaps, membership changes and the audit."""

import io
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx2
import pytest
import trio

from linearizability.verdict import EXIT_CODES
from telegraft.harness.chat.day.bulk_writer import LANES, BulkWriteFailed, BulkWriter
from telegraft.harness.chat.day.clients import DayCheck, longest_gap_s, successful_writes
from telegraft.harness.chat.day.operator_tasks import Maintenance, Operator, prepare_day
from telegraft.harness.chat.day.params import DayParams
from telegraft.harness.chat.day.script import Phase
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.run.display import Display
from telegraft.harness.run.phases import Run
from telegraft.harness.run.supervisor import Supervisor
from telegraft.harness.run.tests.conclusion import check_in, concluded, idle_run, set_course
from telegraft.harness.saved_runs.run_folder import create
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import VerdictName, decide
from telegraft.harness.verdict.merge import of_kind
from telegraft.harness.verdict.result_keys import PhaseOutcome, ScenarioKeys
from telegraft.harness.workloads.recorded_calls import Completion, RecordedCaller
from telegraft.harness.workloads.recorder import EndType, Recorder, Value
from telegraft.impl.chat import commands
from telegraft.impl.cli.tests.played import PlayedGroup
from telegraft.impl.client.http.connections import open_http


def test_the_longest_gap_counts_from_the_beginning_and_to_the_end() -> None:
    writes = [1.0, 2.0, 5.0, 5.5]
    assert longest_gap_s(writes, 1.0, 5.5) == 3.0
    assert longest_gap_s(writes, 5.2, 9.5) == 4.0
    assert longest_gap_s(writes, 2.5, 4.5) == 2.5 - 0.5
    assert longest_gap_s([], 1.0, 3.0) == 2.0


ENDS: tuple[tuple[str, EndType, Value], ...] = (
    ("send", "ok", {"request": {}, "reply": {"type": "posted"}}),
    ("send", "ok", {"request": {}, "reply": {"type": "rejected"}}),
    ("read", "ok", {"request": {}, "reply": {"type": "messages"}}),
    ("send", "fail", {}),
    ("join", "ok", {"request": {}, "reply": {"type": "unchanged"}}),
    ("send", "info", {}),
)


def test_write_times_include_only_successful_writes(tmp_path: Path) -> None:
    stream = io.BytesIO()
    recorder = Recorder(stream, lanes=1, clock_ns=iter(range(0, 10**12, 10**9)).__next__)
    for f, outcome, value in ENDS:
        recorder.invoke(0, f, {})
        recorder.complete(0, outcome, value)
    recorder.leader(1, 1)
    (tmp_path / "history.jsonl").write_bytes(stream.getvalue())
    assert successful_writes(tmp_path / "history.jsonl") == [2.0, 10.0]


def checked_day(
    folder: Path, written_at_s: list[float], time_scale: float = 1.0
) -> tuple[dict[str, Any], VerdictName, str]:
    """Return the verdict of a day of two phases, 0 to 30 s and 30 to 40 s, with writes at these times."""
    params = DayParams(seed=1)
    schedule = draw_schedule(params)
    run_folder = create(folder, params, schedule)
    instants = iter([0, *(int(at * 1e9) for at in written_at_s for _ in ("called", "answered"))])
    with run_folder.history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1, clock_ns=lambda: next(instants))
        for _ in written_at_s:
            recorder.invoke(0, "send", {})
            recorder.complete(0, "ok", {"request": {}, "reply": {"type": "posted"}})
    run = Run(params, schedule, run_folder, recorder, Display(), Supervisor(run_folder))
    run.state.time_scale = time_scale
    run.clients.log.outcomes += [
        PhaseOutcome(name="grow", begin_s=0, duration_s=30, passed=True),
        PhaseOutcome(name="shrink", begin_s=30, duration_s=10, passed=True),
    ]
    found = run.findings(HistoryCheck("valid", "all is explained"))
    word, reason = decide(found, [])
    [keys] = of_kind(ScenarioKeys, found.keys)
    return keys.record(), word, reason


def test_day_with_continuous_writes_is_valid(tmp_path: Path) -> None:
    told, word, _ = checked_day(tmp_path, [1.0, 10.5, 20.0, 29.0, 35.0])
    assert word == "valid"
    assert [(phase["passed"], phase["longest_write_gap_s"]) for phase in told["phases"]] == [(True, 9.5), (True, 5.0)]


def test_long_write_gap_is_reported_as_lack_of_progress(tmp_path: Path) -> None:
    told, word, reason = checked_day(tmp_path, [1.0, 12.5, 20.0, 29.0, 35.0])
    assert word == "unknown"
    assert EXIT_CODES[word] == 3
    assert reason == "no progress: grow: no write succeeded for 11.5 s, at most 10 s are allowed"
    assert [phase["passed"] for phase in told["phases"]] == [False, True]
    assert told["phases"][0]["why"] == "no write succeeded for 11.5 s, at most 10 s are allowed"
    assert told["day_passed"] is False


@pytest.mark.parametrize(
    ("gap_s", "scale", "word"), [(10, 1, "valid"), (10.01, 1, "unknown"), (15, 1.5, "valid"), (15.01, 1.5, "unknown")]
)
def test_write_gap_may_last_exactly_ten_scaled_seconds(tmp_path: Path, gap_s: float, scale: float, word: str) -> None:
    assert checked_day(tmp_path, [1.0, 1.0 + gap_s, 20.0, 29.0, 35.0], time_scale=scale)[1] == word


def test_on_a_busy_machine_a_gap_may_be_longer(tmp_path: Path) -> None:
    assert checked_day(tmp_path, [1.0, 12.5, 20.0, 29.0, 35.0], time_scale=1.2)[1] == "valid"


def test_a_gap_of_the_allowed_length_is_valid(tmp_path: Path) -> None:
    assert checked_day(tmp_path, [10.0, 20.0, 30.0])[1] == "valid"


def doubts_of(run: Run) -> list[tuple[str, str]]:
    """Return the codes and details of the doubts, except those that any run without clients has."""
    doubts = concluded(run)[1]["coded_doubts"]
    return [(doubt["code"], doubt["detail"]) for doubt in doubts if doubt["code"] != "too-few"]


def test_a_day_without_progress_at_its_end_is_unknown_and_names_the_faults_that_it_missed(tmp_path: Path) -> None:
    run = idle_run(DayParams(seed=1), tmp_path)
    set_course(run.state, liveness="no write")
    assert doubts_of(run) == [("no-progress", "no write")]
    assert concluded(run)[1]["faults_missed"] == ["membership", "restart", "disk-full", "disk-slow"]


@pytest.mark.parametrize(("error", "why"), [(NodeFailed("no port"), "no port"), (None, "not done within 60 s")])
async def test_a_phase_that_fails_is_a_doubt(error, why, tmp_path, autojump_clock):
    async def execute(maintenance):
        if error:
            raise error
        await trio.sleep_forever()

    run = idle_run(DayParams(seed=1), tmp_path)
    run.state.machine.move_on_after = trio.move_on_after
    maintenance = SimpleNamespace(operator=SimpleNamespace(last_error=""))
    assert not await run.clients._execute(Phase("grow", "membership", 60, execute), maintenance)

    code, detail = doubts_of(run)[0]
    assert (code, detail.startswith(f"grow: {why}")) == ("check-incomplete", True)
    assert run.clients.log.outcomes[0].why.startswith(why)


@pytest.mark.parametrize(
    ("outcome", "violation", "details"),
    [([], "", []), (["chat 1", "chat 2"], "chat 1; chat 2", []), (BulkWriteFailed("no read"), "", ["no read"])],
)
async def test_an_audit_that_finds_an_error_is_a_violation_and_else_a_doubt_if_it_fails(
    outcome, violation, details, tmp_path
):
    async def audit():
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    run = idle_run(DayParams(seed=1), tmp_path)
    run.state.cluster.client_urls = lambda: {1: "http://127.0.0.1:1"}  # never called
    run.clients.log.bulk_writer = SimpleNamespace(audit=audit, bytes=0, messages=0, audited=0)
    await check_in(run, DayCheck).after_final_reads()
    assert doubts_of(run) == [("check-incomplete", detail) for detail in details]
    record = concluded(run)[1]
    assert (record["reason"] if record["verdict"] == "invalid" else "") == violation


async def test_a_day_reports_its_phases_and_faults(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def done(maintenance: Maintenance) -> dict[str, Any]:
        return {}

    phases = tuple(Phase(name, family, 60, done) for name, family in (("a", ""), ("b", "restart"), ("c", "restart")))
    monkeypatch.setattr("telegraft.harness.chat.day.clients.PHASES", phases)
    monkeypatch.setattr(Maintenance, "wait_until_healthy", done)
    said: list[str] = []
    monkeypatch.setattr(Display, "phase", lambda self, view: said.append(view.phase))
    run = idle_run(DayParams(seed=1), tmp_path)
    run.use(prepare_day(tmp_path, "day"))
    await run.faults.execute()
    assert said == ["phase 1 of 3: a", "phase 2 of 3: b", "phase 3 of 3: c"]
    assert run.findings(HistoryCheck("valid", "all is explained")).faults == {"restart": 2}


async def test_a_command_of_the_operator_is_repeated_until_it_succeeds(autojump_clock: trio.testing.MockClock) -> None:
    """The node applies the first attempt, and exits before it responds."""
    played, ended = PlayedGroup(), []
    view = played.view

    def restarting() -> Any:
        ended.append(1)
        if len(ended) > 5:
            return view()
        raise httpx2.ConnectError("refused")

    def change(body: Any) -> httpx2.Response:
        PlayedGroup.change(played, body)
        played.view = restarting
        raise httpx2.ReadError("ended")

    played.change = change
    async with open_http(1.0, httpx2.MockTransport(played.answer)) as http:
        operator = Operator(http, lambda: ["http://node-1", "http://node-2"])
        await operator.remove(3)
        assert sorted(played.roles) == [1, 2]
        assert "ReadError" in operator.last_error or "ConnectError" in operator.last_error
        await operator.transfer(2)
        assert played.leader == 2


class FakeClient:
    """Chats in memory."""

    def __init__(self) -> None:
        self.chats: dict[int, list[commands.Message]] = {}
        self.users = 0

    async def execute(self, command: commands.Command, *, timeout_s: float) -> commands.Reply:
        match command:
            case commands.Send(actor, chat, txn_id, text):
                seq = len(self.chats[chat]) + 1
                self.chats[chat].append(commands.Message(seq, seq, "text", actor, txn_id, text))
                return commands.Posted(seq, seq, seq)
            case commands.ReadMessages(_, chat, after, limit):
                items = [message for message in self.chats[chat] if message.seq > after]
                return commands.Messages(tuple(items[:limit]), len(self.chats[chat]))
        raise AssertionError(command)

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        if f == "create_user":
            self.users += 1
            return Completion("ok", {"reply": {"type": "user_created", "user_id": str(self.users)}})
        actor = int(request["actor"])
        self.chats[actor] = [commands.Message(1, 1, "create", actor, "c", "chat")]
        return Completion("ok", {"reply": {"type": "chat_created", "chat_id": str(actor)}})


async def filled() -> tuple[BulkWriter, FakeClient]:
    client = FakeClient()
    caller = RecordedCaller(client, Recorder(io.BytesIO(), lanes=1), 7)
    bulk_writer = BulkWriter(client, caller, 1)  # type: ignore[arg-type]
    for part in range(1, 4 * LANES):  # nothing here waits: a lane alone would do all of one part
        await bulk_writer.fill(part * 15_000)
    return bulk_writer, client


async def test_the_audit_finds_every_acknowledged_message() -> None:
    bulk_writer, _ = await filled()
    assert await bulk_writer.audit() == []
    assert bulk_writer.audited == bulk_writer.messages > 0
    assert bulk_writer.bytes >= (4 * LANES - 1) * 15_000


@pytest.mark.parametrize("harm", ["lost", "changed", "doubled", "unasked"])
async def test_audit_reports_messages_that_differ_from_the_acknowledged_ones(harm: str) -> None:
    bulk_writer, client = await filled()
    number, chat = max(client.chats.items(), key=lambda item: len(item[1]))
    last = chat[-1]
    if harm == "lost":
        del chat[-1]
    elif harm == "changed":
        chat[-1] = commands.Message(last.seq, last.seq, "text", number, last.txn_id, "other")
    elif harm == "doubled":
        chat.append(commands.Message(last.seq + 1, 9, "text", number, last.txn_id, last.text))
    else:
        chat.append(commands.Message(last.seq + 1, 9, "text", number, "strange", "text"))
    (wrong,) = await bulk_writer.audit()
    assert f"chat {number}" in wrong


def test_replay_command_lists_the_non_default_options() -> None:
    assert DayParams(seed=3).replay_command(Path("runs")) == "telegraft harness day --seed 3"
    assert DayParams(seed=3, duration_scale=0.1).replay_command(Path("x")).endswith("--duration-scale 0.1 --out x")


@pytest.mark.parametrize(("scale", "rate", "snapshot_entries"), [(0.02, 2, 200), (0.5, 4, 1_000), (20, 8, 2_000)])
def test_a_short_day_has_a_lighter_load_and_earlier_snapshots(scale: float, rate: float, snapshot_entries: int) -> None:
    params = DayParams(seed=1, duration_scale=scale)
    assert (params.rate_per_client, params.snapshot_entries) == (rate, snapshot_entries)
    assert DayParams(seed=1, duration_scale=scale, rate_per_client=5).rate_per_client == 5
