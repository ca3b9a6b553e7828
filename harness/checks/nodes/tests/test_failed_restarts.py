"""A node that cannot restart after a kill or a power loss is a violation, unless something else explains it."""

import io
import math
import socket
import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from telegraft.harness.checks.nodes.disks import LOSSES_NOTED, loss_notes, power_loss_keys
from telegraft.harness.checks.nodes.failed_restarts import Restarts, exit_error
from telegraft.harness.checks.tests.support import params_of, state_of
from telegraft.harness.cluster.node import SupervisedCluster, SupervisedNode
from telegraft.harness.cluster.tracer.messages import Loss, LostFile, TracerSettings
from telegraft.harness.cluster.tracer.tests.forked_tracers import ForkedDisk
from telegraft.harness.cluster.tracer.tests.traced_programs import PRELUDE
from telegraft.harness.report.page import write_report
from telegraft.harness.report.tests.fixtures import History
from telegraft.harness.report.tests.records import headline_text, sentences, verdict_record
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.tests.table_system import VALID, Table, system_run
from telegraft.harness.verdict.doubts import AllNodesExited
from telegraft.harness.verdict.findings import FaultNote
from telegraft.harness.verdict.merge import of_kind
from telegraft.harness.verdict.tests.sample_findings import PARAMS, findings, verdict
from telegraft.harness.verdict.violations import FailedRestart

EMPTIED = LostFile("manifest", 8, 0, "lost unsynced data", ext4_keeps=False)
NAMED = "manifest lost unsynced data (8 bytes before, 0 bytes after)"
FOUND = f"node 1 cannot restart after a power loss: {NAMED}. Its error: bad header"

STORE = "[ -e manifest ] || echo format > manifest; [ -s manifest ] && exec sleep 60; echo bad header; exit 1"
SCRIPTS = {
    "starts only once": "[ -e manifest ] && echo already initialized && exit 1; touch manifest; exec sleep 60",
    "starts once, slowly": "[ -e manifest ] && echo initialized && exit 1; sleep 1; touch manifest; exec sleep 60",
    "repairs itself": "[ -e manifest ] && rm manifest && exit 1; exec sleep 60",
}


class RecordedDisk(ForkedDisk):
    """Reports a loss without tracing anything."""

    def __init__(self, directory, *files):
        super().__init__(TracerSettings(directory, directory))
        self.status.losses = [Loss(0, files)]
        self.status.writes_lost = len(files)
        self.status.has_seen_writes = True

    def begin(self, harness_files=()): ...

    def spawn(self, start):
        return start()


def restarts_of(cluster, folder, *, has_control=True):
    """Only a run with an adapter has a control."""
    run = state_of(params_of() if has_control else PARAMS, cluster)
    run.folder = SimpleNamespace(path=folder)
    return Restarts(run)


def found_by(check):
    return of_kind(FailedRestart, check.judge(VALID))


@pytest.mark.long
@pytest.mark.parametrize(
    "excuse", ["", *SCRIPTS, "lost nothing", "damaged", "failed sync", "own fault", "port", "served", "no program"]
)
async def test_an_exit_after_a_loss_is_a_violation_only_without_another_cause(excuse, tmp_path, monkeypatch):
    directory = tmp_path / "nodes/1"
    directory.mkdir(parents=True)
    (directory / "manifest").touch()
    command = ["sh", "-c", SCRIPTS.get(excuse, STORE)]
    node = SupervisedNode(1, tmp_path / "1.log", lambda: [command], directory=directory)
    node.traced_disk = RecordedDisk(directory) if excuse == "lost nothing" else RecordedDisk(directory, EMPTIED)
    node.traced_disk.status.affected_syncs["failed"] = int(excuse == "failed sync")
    node.may_exit = excuse == "damaged"

    cluster = SupervisedCluster({1: node})
    check = restarts_of(cluster, tmp_path)
    if excuse == "own fault":
        monkeypatch.setattr(Restarts, "excused", {1})
    check._startup_s = float("slowly" in excuse)
    node.on_state_change = lambda state: check.node_changed(node)
    await node.start()
    check.run.recorder.replies_by_node[1] = int(excuse == "served")
    while not node.note_crash():
        await trio.sleep(0.01)
    if excuse == "no program":
        command[0] = str(tmp_path / "absent")

    with socket.create_server(("127.0.0.1", 0)) as other:
        cluster.listen_addresses = lambda number: {other.getsockname()} if excuse == "port" else set()
        await check.before_stop()
    await cluster.stop()

    assert sentences(found_by(check)) == ([] if excuse else [FOUND])
    if not excuse:
        assert (directory / "manifest").read_text() == "", "the evidence is kept"


@pytest.mark.long
@pytest.mark.parametrize("excuse", ["", "starts only once", "needs its peers", "clock"])
async def test_an_exit_after_a_plain_kill_is_a_violation_only_if_the_control_works(excuse, tmp_path):
    directory = tmp_path / "nodes/1"
    directory.mkdir(parents=True)
    (directory / "manifest").touch()
    command = ["sh", "-c", "exec sleep 60"]
    node = SupervisedNode(1, tmp_path / "1.log", lambda: [command], directory=directory)
    check = restarts_of(SupervisedCluster({1: node}), tmp_path)
    node.on_state_change = lambda state: check.node_changed(node)
    await node.start()
    await node.kill()

    command[2] = (SCRIPTS | {"needs its peers": "ls; exit 1"}).get(excuse, STORE)
    await node.start()
    while not node.note_crash():
        await trio.sleep(0.01)
    node.clock = object() if excuse == "clock" else None
    await check.before_stop()
    assert sentences(found_by(check)) == (
        [] if excuse else ["node 1 cannot restart after kill -9. Its error: bad header"]
    )


ASKS_FOR_AIO = f"""{PRELUDE}
is_damaged = os.path.exists("manifest")
raw("io_setup", 0, 0)
if is_damaged and (ctypes.get_errno() == errno.ENOSYS or not NEEDS_IT):
    raise SystemExit("cannot recover")
time.sleep(60)
"""


@pytest.mark.long
@pytest.mark.parametrize("needs_it", [False, True])
async def test_a_refused_call_excuses_a_failed_restart_only_if_the_node_starts_with_it(needs_it, tmp_path):
    directory = tmp_path / "nodes/1"
    directory.mkdir(parents=True)
    command = [sys.executable, "-I", "-S", "-c", ASKS_FOR_AIO.replace("NEEDS_IT", str(needs_it))]
    node = SupervisedNode(1, tmp_path / "1.log", lambda: [command], directory=directory)
    node.traced_disk = ForkedDisk(TracerSettings(directory, tmp_path / "disk", loses_unsynced=False))
    cluster = SupervisedCluster({1: node})
    check = restarts_of(cluster, tmp_path, has_control=False)
    node.on_state_change = lambda state: check.node_changed(node)
    try:
        await node.start()
        await node.kill()
        (directory / "manifest").touch()
        await node.start()
        while not node.note_crash():
            await trio.sleep(0.01)
        assert "(exit code 1) after the harness had refused io_setup (kernel AIO)" in node.failures[0].message.summary
        assert "io_setup" in node.refusal_before_exit
        await check.before_stop()
    finally:
        await cluster.stop()

    assert sentences(found_by(check)) == (
        [] if needs_it else ["node 1 cannot restart after kill -9. Its error: cannot recover"]
    )
    assert [", and starts if" in note.text for note in of_kind(FaultNote, check.judge(VALID))] == [needs_it]


@pytest.mark.parametrize(("ext4_keeps", "hint"), [(False, "also be lost on ext4"), (True, "more than ext4 would lose")])
def test_a_failed_restart_heads_the_summary_and_the_report(ext4_keeps, hint, tmp_path):
    restart = FailedRestart(name="node 1", cannot="restart", lost=NAMED, error="bad header")
    found = findings(violations=[restart], doubts=[AllNodesExited(detail="exit code 1")])
    record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
    record |= power_loss_keys({1: RecordedDisk(tmp_path, EMPTIED._replace(ext4_keeps=ext4_keeps))}).record()
    assert (record["verdict"], record["violations"]) == ("invalid", {"failed-restart": 1})

    history = History()
    history.send(1, 2, 0, "hello", 1)
    page = write_report(history.write(tmp_path, **record)).read_text()
    assert "node cannot restart after a power loss." in page
    assert headline_text(record).startswith("INVALID  Node 1 cannot restart after a power loss: manifest")
    for text in (headline_text(record), page):
        assert text.count(FOUND[1:]) == 1
        assert hint in text


def test_the_file_that_lost_data_is_named_before_those_that_ext4_would_have_kept(tmp_path):
    replaced = LostFile("a-status", 2, 2, "was the file that it had replaced", ext4_keeps=True)
    disk = RecordedDisk(tmp_path, replaced, EMPTIED._replace(size_after=4))
    text = headline_text({"verdict": "invalid"} | power_loss_keys({1: disk}).record())
    assert "Unsynced changes were lost in manifest, a-status." in text


def test_a_node_that_never_serves_again_is_unknown_with_its_lost_files(tmp_path):
    run = system_run(Table(), tmp_path, io.BytesIO())
    cluster = run.state.cluster
    cluster.links.bypasses = []
    cluster.nodes[1] = SupervisedNode(1, tmp_path / "1.log", list)
    cluster.nodes[1].traced_disk = RecordedDisk(tmp_path, EMPTIED)
    set_course(run.state, liveness="the cluster did not recover")
    word, reason = verdict(run.findings(VALID))
    assert word == "unknown"
    assert NAMED in reason


def test_notes_on_many_losses_of_many_files_are_bounded(tmp_path):
    disk = RecordedDisk(tmp_path, *(EMPTIED._replace(path=f"\udcff\n{n}", size_after=4) for n in range(20)), EMPTIED)
    disk.status.losses *= LOSSES_NOTED + 7
    notes = loss_notes({1: disk}, 0)
    assert notes[LOSSES_NOTED:] == ["earlier power losses that are not listed: 7"]
    assert notes[0].startswith(f"power loss of node 1 at 0.0 s: {NAMED}")
    assert notes[0].endswith("and 16 more files")
    assert notes[0].isprintable()


TRACEBACK = 'Traceback (most recent call last):\n  File "error.pxi", line 9, in check\n    raise FatalError\n'
GOROUTINE = "goroutine 7 [select]:\nmain.serve()\n\t/app/main.go:9 +0x1d\n\n"
DUMP = 'Fatal Python error: Aborted\n\nCurrent thread 0x1 (most recent call first):\n  File "a.py", line 1 in f\n'


@pytest.mark.parametrize(
    ("code", "log", "error"),
    [
        (1, f"{TRACEBACK}lib.Invalid: no header\nstopping", "lib.Invalid: no header"),
        (1, f"{TRACEBACK}KeyError: 1\n\nDuring handling, another occurred:\n\n{TRACEBACK}Damaged", "Damaged"),
        (1, f"{TRACEBACK}Damaged: no header\n  at byte 0\nhint: restore it", "Damaged: no header"),
        (1, f"{TRACEBACK}Damaged: \n  no header\nstopping", "Damaged: no header"),
        (-6, DUMP, "signal SIGABRT, after: Fatal Python error: Aborted"),
        (134, f"{DUMP}Aborted", "signal SIGABRT, after: Fatal Python error: Aborted"),
        (2, "panic: no header\n\n" + GOROUTINE * 100, "panic: no header"),
        (139, "Segmentation fault", "signal SIGSEGV, after: Segmentation fault"),
        (-11, "(empty)", "signal SIGSEGV, without any output"),
        (255, "(empty)", "exit code 255, without any output"),
    ],
)
def test_the_error_names_the_signal_and_the_last_exception(code, log, error):
    lines = [f"  {line}" for line in log.splitlines()]
    assert exit_error(SimpleNamespace(exit_code=code, log_tail=lambda count: "\n".join(lines[-count:]))) == error


class TimedNode:
    """Exits after each of ``uptimes_s`` in turn, without a process. It also serves as its own control."""

    node_id = 1
    label = "node 1"
    state = "down"
    starts = 0
    traced_disk = clock = None
    may_exit = has_exited = crashed = False
    move_on_after = staticmethod(trio.move_on_after)

    exit_code = 1

    def __init__(self, uptimes_s):
        self.uptimes_s = uptimes_s
        self.machine = None
        self.failures = []

    async def start(self):
        self.exit_s = trio.current_time() + self.uptimes_s[self.starts]
        self.starts += 1
        self.state = "up"
        self.has_exited = self.crashed = False

    async def kill(self):
        self.state = "down"

    def note_crash(self):
        self.has_exited = self.crashed = trio.current_time() >= self.exit_s
        return self.crashed

    def refusal(self):
        return ""

    def log_tail(self, lines):
        return "bad header"

    def as_new(self, log):
        return TimedNode(self.uptimes_s[self.starts :])


def timed_check(folder, *nodes, has_control=True):
    for node in nodes:
        (folder / f"nodes/{node.node_id}").mkdir(parents=True)
    numbered = {node.node_id: node for node in nodes}
    cluster = SimpleNamespace(nodes=numbered, has_taken_port=lambda number: False, stop=AsyncMock())
    return restarts_of(cluster, folder, has_control=has_control)


@pytest.mark.parametrize(
    ("crash_s", "served", "later_uptimes_s", "is_violation"),
    [
        (2, 0, [6.35], True),  # three times as long, and half a second
        (2, 0, [6.55], False),
        (2, 1, [1], False),
        (30, 0, [60.35], True),  # at most a minute
        (30, 0, [60.55], False),
        (2, 0, [1, 12.35], False),  # the control's first start also gets 1.5 times the cluster's startup
        (2, 0, [1, 12.55], True),
        (2, 0, [1, math.inf, 6.35], False),
        (2, 0, [1, math.inf, 6.55], True),
    ],
)
async def test_a_start_has_worked_once_it_outlasts_the_watch(
    crash_s, served, later_uptimes_s, is_violation, tmp_path, autojump_clock
):
    node = TimedNode([math.inf, crash_s, *later_uptimes_s, math.inf, math.inf])
    check = timed_check(tmp_path, node, has_control=bool(later_uptimes_s[1:]))
    check._startup_s = 4
    for count in (5, served):  # the first run ends in a kill, and the second in a crash
        await node.start()
        check.node_changed(node)
        check.run.recorder.replies_by_node[1] += count
        await trio.sleep(crash_s)
        node.note_crash()
        await node.kill()
        check.node_changed(node)

    idle = await check.start_again()
    await check.before_stop()
    assert bool(found_by(check)) == is_violation
    has_stayed_up = later_uptimes_s[0] in (6.55, 60.55)
    assert idle == ([node] if has_stayed_up else [])


async def live_through(node, check, served):
    """Run the node once for each number of replies. A run that would last for ever ends in a kill."""
    for count in served:
        await node.start()
        check.node_changed(node)
        check.run.recorder.replies_by_node[node.node_id] += count
        await trio.sleep(1)
        node.note_crash()
        await node.kill()
        check.node_changed(node)


async def failed_restarts(check):
    await check.before_stop()
    return [restart.name for restart in found_by(check)]


async def test_an_earlier_crash_excuses_nothing_once_the_node_has_served_again(tmp_path, autojump_clock):
    node = TimedNode([0.5, math.inf, 0.5, 0.5, math.inf, math.inf])
    check = timed_check(tmp_path, node)
    await live_through(node, check, served=(5, 5, 0))
    assert await failed_restarts(check) == ["node 1"]


async def test_each_node_needs_its_own_excuse(tmp_path, autojump_clock):
    excused = TimedNode([math.inf, 0.5, 0.5, 0.5])
    broken = TimedNode([math.inf, 0.5, 0.5, math.inf, math.inf])
    vars(broken).update(node_id=2, label="node 2")
    check = timed_check(tmp_path, excused, broken)
    for node in (excused, broken):
        await live_through(node, check, served=(5, 0))
    assert await failed_restarts(check) == ["node 2"]


@pytest.mark.parametrize(("error", "found"), [("bad header at 7", []), ("no peers", ["node 1"])])
async def test_after_a_loss_only_the_same_error_in_the_control_is_an_excuse(error, found, tmp_path, autojump_clock):
    node = TimedNode([math.inf, 0.5, 0.5])
    node.traced_disk = RecordedDisk(tmp_path, EMPTIED)
    node.log_tail = lambda lines: "bad header at 512"
    control = TimedNode([0.5])
    control.log_tail = lambda lines: error
    node.as_new = lambda log: control
    check = timed_check(tmp_path, node)
    await live_through(node, check, served=(5, 0))
    assert await failed_restarts(check) == found
