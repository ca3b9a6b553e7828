"""Messages about lost writes, and the table that compares the verdicts of many runs with the expected ones."""

import io
from importlib.metadata import EntryPoint

import pytest
from rich.console import Console

from telegraft.harness.campaign.track_record import expected_verdicts
from telegraft.harness.checks.history.lost_writes import lost_writes
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.records import show, verdict_record
from telegraft.harness.run.display import Display
from telegraft.harness.run.phases import Run
from telegraft.harness.run.run_setup import params_of_system
from telegraft.harness.run.supervisor import Supervisor
from telegraft.harness.saved_runs.run_folder import create
from telegraft.harness.systems import registry
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.tests.scripted_system import SITES, Scripted
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.recorder import Recorder


def recorded(stream, steps):
    """Each step is an operation, a value, a reply, and how it ended; it takes a second."""
    recorder = Recorder(stream, lanes=8, clock_ns=iter(range(0, 10**12, 10**9)).__next__)
    for process, (f, value, reply, outcome) in enumerate(steps):
        request = {"key": "a"} | ({} if value is None else {"value": value})
        recorder.invoke(process, f, request)
        recorder.complete(process, outcome, {"request": request, "reply": reply, "node": 2})
    stream.flush()
    return recorder


PUT_TWO = [("enqueue", 1, None, "ok"), ("enqueue", 2, None, "ok"), ("dequeue", None, 2, "ok")]
EMPTY = ("dequeue", None, None, "ok")


@pytest.mark.parametrize(
    ("steps", "output"),
    [
        ([("read", None, [], "ok"), ("add", 1, None, "ok")], ""),
        ([("add", 1, None, "info"), ("read", None, [], "ok")], ""),
        (PUT_TWO, ""),
        ([*PUT_TWO, ("dequeue", None, None, "info"), EMPTY], ""),
        (
            [*PUT_TWO, ("dequeue", None, None, "fail"), EMPTY],
            "1 of 2 acknowledged enqueues is missing; it was acknowledged by node 2 at 2.0 s",
        ),
    ],
)
def test_only_definitely_lost_writes_are_reported_missing(steps, output, tmp_path):
    with (tmp_path / "history.jsonl").open("wb") as stream:
        recorded(stream, steps)
    assert getattr(lost_writes(tmp_path / "history.jsonl"), "summary", "") == output


@pytest.mark.long
def test_terminal_and_report_open_with_the_loss(tmp_path):
    params = params_of_system("chat", "set", [], {"seed": 1})
    schedule = draw_schedule(params)
    folder = create(tmp_path, params, schedule)
    with folder.history.open("wb") as stream:
        recorder = recorded(stream, [("add", 7, None, "ok"), ("add", 8, None, "ok"), ("read", None, [8], "ok")])
    run = Run(params, schedule, folder, recorder, Display(), Supervisor(folder))
    run.system.adapter.uncut = ("votes",)
    found = run.findings(check_history(folder.history, 60, "set", "key"))
    record = verdict_record(params, found, run_dir="x", replay="y", duration_s=5)
    terminal = io.StringIO()
    show(record, Console(file=terminal, width=300))
    assert terminal.getvalue().startswith("INVALID  Lost write: 1 of 2 acknowledged adds is missing;")
    assert "read of key a, from 5.000 to 6.000 s, node 2: answered [8]" in terminal.getvalue()
    folder.write_json(folder.verdict, record)
    page = write_report(folder.path).read_text()
    assert "Violation: lost write.<" in page
    assert page.count("1 of 2 acknowledged adds is missing") == 1
    assert all("ports never cut" in text and "votes" in text for text in (page, terminal.getvalue()))


async def test_each_operation_records_the_node_that_the_adapter_names():
    class Follows(Scripted):
        async def connect(self, site):
            return Scripted([])

        async def ask(self, connection, f, key, value):
            connection.node = value

    caller = SystemCaller(Follows([]), SITES, 0)
    for node in (3, 2):
        done = await caller.call("write", {"key": "x", "value": node}, node=None, timeout_s=60)
        assert done.value["node"] == node


@pytest.mark.parametrize(("given", "is_on"), [(None, False), ("true", True), ("False", False), ("0", False)])
def test_an_option_can_be_switched_off(given, is_on):
    chosen = {} if given is None else {"stale-reads": given}
    assert registry.load("chat")("", chosen).is_on("stale-reads") is is_on


@pytest.mark.long
@pytest.mark.parametrize("name", registry.BUILT_IN)
def test_every_built_in_system_has_a_control(name):
    adapter = registry.load(name)
    assert "" in adapter.expected
    words = {word for case in adapter.expected for word in case.split()} - {f"model={m}" for m in adapter.models}
    assert {word.partition("=")[0] for word in words} <= adapter.options.keys()
    assert "invalid" in adapter.expected.values()


def test_a_package_adds_a_system_and_replaces_none(monkeypatch):
    small = "telegraft.harness.systems.tests.small_system:SmallStore"
    points = [EntryPoint(name, small, registry.GROUP) for name in ("mine", "etcd")]
    monkeypatch.setattr(registry, "entry_points", lambda group: [one for one in points if one.group == group])
    assert (registry.load("mine").name, registry.load("etcd").name) == ("small store", "etcd")


VALID = {"verdict": "valid", "reason": "all is explained"}
STALE = {"code": "violation", "anomaly": "stale-read", "detail": "a stale read"}
BRIEF = {"verdict": "invalid", "reason": "a stale read", "core": [1, 2], "coded_violations": [STALE]}
LONG = BRIEF | {"core": [1, 2, 3, 4, 5]}
UNKNOWN = {"verdict": "unknown", "reason": "too few leader changes"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("strong", "weak", "status"),
    [
        (VALID, BRIEF, 0),
        (VALID, LONG | {"lost": "5 of 9 are missing"}, 0),
        (VALID, LONG, 1),
        (BRIEF, BRIEF, 1),
        (BRIEF, UNKNOWN, 1),
        ({"verdict": "no verdict", "reason": "it broke"}, BRIEF, 1),
        (VALID, VALID, 3),
        (UNKNOWN, BRIEF, 3),
    ],
)
def test_one_verdict_that_is_not_as_expected_shows_in_the_status(strong, weak, status, monkeypatch, capsys):
    def run_once(name, option, seed, duration_s, out):
        return ((VALID, BRIEF) if seed == 1 else (strong, weak))[bool(option)]

    monkeypatch.setattr(expected_verdicts, "run_once", run_once)
    assert expected_verdicts.main(["chat", "--rounds", "2"]) == status
    assert f"| chat | stale-reads | invalid | invalid, {weak['verdict']} |" in capsys.readouterr().out


def test_requested_system_that_is_not_installed_is_unknown(monkeypatch, capsys):
    monkeypatch.setattr("telegraft.harness.systems.adapters.executables.find", lambda *names: "")
    assert expected_verdicts.main(["etcd"]) == 3
    assert "etcd is not installed" in capsys.readouterr().err
