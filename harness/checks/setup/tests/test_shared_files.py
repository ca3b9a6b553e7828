"""A file that two nodes write counts as shared data however they write it, and a log or a lock does not."""

import subprocess
import sys
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from telegraft.harness.checks.setup.other_runs import OtherRuns
from telegraft.harness.checks.setup.shared_files import OTHER_RUN, DataFiles, _SharedFile
from telegraft.harness.checks.tests.support import VALID, check_of, cluster_of, invalid, merged, outcome, share_file
from telegraft.harness.cluster.tracer.files.file_tree import Inotify
from telegraft.harness.cluster.tracer.tests.forked_tracers import ForkedDisk
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.clusters.system_cluster import prepare
from telegraft.harness.systems.service.adapter import adapter_for
from telegraft.harness.systems.tests.scripted_system import Scripted

pytestmark = pytest.mark.long

STEPS = 6

NODE = """
import mmap, os, socket, sqlite3, sys
path = sys.argv[1]
def write(mode, name=path):
    with open(name, mode) as file:
        file.write("x" * (n + 1))
def read(name=path):
    open(name).read()
n = 0
{start}
with socket.socket(socket.AF_UNIX) as harness:
    harness.connect(sys.argv[2])
    while harness.send(b".") and harness.recv(1):
        n += 1
        {step}
"""

SQLITE = "db = sqlite3.connect(path, timeout=60, isolation_level=None); db.execute('CREATE TABLE IF NOT EXISTS t (v)')"
MAPPED = "file = open(path, 'a+b'); file.truncate(64); memory = mmap.mmap(file.fileno(), 64); file.close()"
HELD = "file = open(path, 'a+', 1)"

DATA = {
    "sqlite": (SQLITE, "db.execute('INSERT INTO t VALUES (1)'); db.execute('SELECT * FROM t').fetchall()"),
    "opened for each write": ("", "write('a'); read()"),
    "opened without O_CREAT": ("", "write('r+'); read()"),
    "replaced": ("", "read(); write('w', f'{path}.{os.getpid()}'); os.rename(f'{path}.{os.getpid()}', path)"),
    "through a link": ("os.symlink(path, 'link')", "write('a', 'link'); read('link')"),
    "a file for each key": ("", "write('a', f'{path}{n}'); read(f'{path}{n - 1}' if n > 1 else path)"),
    "mapped": (MAPPED, "memory[0] = n"),
}

NO_DATA = {
    "a log": ("", "write('a')"),
    "a log that is open for reading too": (HELD, "print(n, file=file); os.fsync(file.fileno())"),
    "a lock": ("path += '.empty'", "open(path, 'w+').read()"),
    "written only at the start": ("write('a')", "read()"),
    "only read": (SQLITE, "db.execute('SELECT * FROM t').fetchall()"),
    "one for each node": ("", "write('a', f'{path}{os.getpid()}'); read(f'{path}{os.getpid()}')"),
    "a relative path": ("", "write('a', 'own'); read('own')"),
    "a compiled module": ("", "write('a', path + '.pyc'); read(path + '.pyc')"),
    "a scratch file": ("", "write('a', path + '.cache'); read(path + '.cache')"),
}


@pytest.fixture(autouse=True)
def _forked_tracers(monkeypatch):
    monkeypatch.setattr("telegraft.harness.systems.clusters.system_cluster.TracedDisk", ForkedDisk)


class Nodes:
    """Two nodes that take a step when the test says so."""

    def __init__(self, cluster, listener):
        self.cluster = cluster
        self.files = check_of(DataFiles, cluster)
        self.files.scratch = ["*.cache"]
        self.files.other_runs = OtherRuns("")
        self._listener = listener
        self._streams = []

    async def stop(self):
        for node in self.cluster.nodes.values():
            await node.kill()
        while self._streams:
            self._streams.pop().close()

    async def start(self):
        await self.stop()
        for node in self.cluster.nodes.values():
            await node.start()
            self._streams.append((await self._listener.accept())[0])
            await self._streams[-1].recv(1)

    async def step(self):
        for stream in self._streams:
            await stream.send(b".")
            assert await stream.recv(1), self.cluster.nodes[1].log_tail()

    async def data_files(self, action):
        self.files.scan()
        with closing(Inotify()) as reads:
            for _ in range(STEPS):
                self.files.poll(reads)
                await action()
            self.files.poll(reads)
        return self.files.data_files()


@asynccontextmanager
async def started(folder, start, step, *, is_traced=True):
    (folder / "store.log").touch()  # the name says nothing
    address = f"\0{folder}"[:100]
    program = NODE.format(start=start, step=step).replace("sys.argv[2]", repr(address))
    system = Scripted([])
    system.commands = lambda site: [[sys.executable, "-I", "-S", "-c", program, folder / "store.log"]]
    cluster = await prepare(system, folder, 2, watch_files=is_traced)

    with trio.socket.socket(trio.socket.AF_UNIX) as listener, trio.fail_after(120):
        await listener.bind(address)
        listener.listen()
        nodes = Nodes(cluster, listener)
        try:
            await nodes.start()
            yield nodes
        finally:
            await nodes.stop()
            await cluster.stop()


@pytest.mark.parametrize("way", DATA)
async def test_data_file_of_two_nodes_is_found(tmp_path, way):
    async with started(tmp_path, *DATA[way]) as nodes:
        found = await nodes.data_files(nodes.step)
    assert found
    assert all(path.startswith(f"{tmp_path}/store.log") and writers == {1, 2} for path, writers in found.items())


@pytest.mark.parametrize("what", NO_DATA)
async def test_other_files_are_no_evidence(tmp_path, what):
    async with started(tmp_path, *NO_DATA[what]) as nodes:
        assert await nodes.data_files(nodes.step) == {}


async def test_scratch_files_of_a_service_are_exempt_if_they_are_named_with_variables(tmp_path):
    file = tmp_path / "service.toml"
    file.write_text('command = "true"\nport = 1\nclient = "cat"\nscratch_files = ["$here/store.*"]')
    async with started(tmp_path, *DATA["opened for each write"]) as nodes:
        nodes.files = check_of(DataFiles, nodes.cluster, adapter_for(file)())
        await nodes.files.before_workload()
        with closing(nodes.files.other_runs):
            assert await nodes.data_files(nodes.step) == {}


async def test_file_that_another_run_writes_is_found(tmp_path):
    step = "write('a', path + os.getcwd()[-1]); read(path + os.getcwd()[-1])"  # one for each node
    async with started(tmp_path, "", step) as nodes:
        with closing(OtherRuns(__file__)) as ours, closing(OtherRuns(__file__)) as theirs:
            assert not theirs.claim(f"{tmp_path}/store.log2")
            nodes.files.other_runs = ours
            assert await nodes.data_files(nodes.step) == {f"{tmp_path}/store.log2": {OTHER_RUN, 2}}
            assert theirs.claim(f"{tmp_path}/store.log1")


async def test_file_that_untraced_nodes_hold_open_is_found_and_is_outside(tmp_path):
    async with started(tmp_path, *DATA["sqlite"], is_traced=False) as nodes:
        assert await nodes.data_files(nodes.step) == {f"{tmp_path}/store.log": {1, 2}}
    assert nodes.files.outside == {f"{tmp_path}/store.log": 1}


async def test_open_file_that_holds_no_data_cannot_have_that_of_an_earlier_run(tmp_path):
    async with started(tmp_path, *DATA["sqlite"], is_traced=False) as nodes:
        files = check_of(DataFiles, nodes.cluster)
        files.scratch = [f"{tmp_path}/*"]
        files.scan()
    assert files.outside == {}


async def test_file_that_each_start_reads_and_writes_is_no_evidence(tmp_path):
    async with started(tmp_path, "read(); write('a')", "pass") as nodes:
        assert await nodes.data_files(nodes.start) == {}


async def test_later_restarts_do_not_excuse_earlier_changes(tmp_path):
    async with started(tmp_path, *DATA["a file for each key"]) as nodes:
        found = await nodes.data_files(nodes.step)
        assert await nodes.data_files(nodes.start) == found != {}


async def test_log_that_somebody_follows_is_no_evidence(tmp_path):
    async with started(tmp_path, "", "write('a')") as nodes:

        async def step():
            await nodes.step()
            await tail.stdout.receive_some()

        tail = await trio.lowlevel.open_process(["tail", "-f", tmp_path / "store.log"], stdout=subprocess.PIPE)
        try:
            await nodes.data_files(step)
        finally:
            tail.kill()
            await tail.wait()
    assert nodes.files.data_files() == {}


@pytest.mark.parametrize(("name", "is_data"), [("all.log", False), ("store.json", True)])
async def test_occasional_read_is_evidence_unless_the_file_is_named_like_a_log(tmp_path, name, is_data):
    step = f"write('a', '../../{name}'); n % 3 or read('../../{name}')"
    async with started(tmp_path, "", step) as nodes:
        assert bool(await nodes.data_files(nodes.step)) == is_data


@pytest.mark.parametrize(
    ("name", "changes", "reads", "is_data"),
    [("db", 3, 1, True), ("db", 2, 1, False), ("db", 3, 0, False), ("a.log", 10, 5, False), ("a.log", 10, 6, True)],
)
def test_data_changes_three_times_and_is_read(name, changes, reads, is_data):
    check = check_of(DataFiles)
    check._shared[name] = _SharedFile(changes=changes, polls_with_change=changes, polls_with_read=reads)
    assert bool(check.data_files()) == is_data


@pytest.mark.parametrize(
    ("family", "peer_bytes", "history", "expected"),
    [
        ("partition", 100, invalid(), "unknown data-file-shared"),
        ("partition", 99, invalid(), "invalid data-file-shared shared-file-suspected"),
        ("partition", 100, invalid(follows_fault=True), "invalid data-file-shared shared-file-suspected"),
        ("partition", 0, VALID, "unknown data-file-shared"),
        ("kill", 100, invalid(), "invalid shared-file-suspected"),
        ("kill", 100, VALID, "valid file-shared"),
    ],
)
def test_shared_file_excuses_only_replicas_that_fail_from_the_start(family, peer_bytes, history, expected):
    check = check_of(DataFiles, cluster_of(peer_bytes=lambda nodes: peer_bytes))
    share_file(check, 1, 2, 3)
    check.run.recorder.ledger.updates = 5
    fault = check.run.recorder.ledger.start(family, "a fault")
    fault.took_effect = True
    assert outcome(check, history) == expected
    assert (fault in merged(check, history).unreached) == (family == "partition")


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        (VALID, "valid"),
        (invalid("phantom"), "unknown data-file-of-other-run"),
        (invalid(follows_fault=True), "unknown data-file-of-other-run"),
        (invalid("phantom", follows_fault=True), "invalid shared-file-suspected"),
    ],
)
def test_other_run_excuses_only_losses_after_a_fault(history, expected):
    check = check_of(DataFiles)
    share_file(check, 1, OTHER_RUN)
    assert outcome(check, history) == expected


@pytest.mark.parametrize(
    ("ends_early", "expected"), [(True, "unknown data-file-shared"), (False, "invalid shared-file-suspected")]
)
@pytest.mark.parametrize("how", [{"has_ended_early": True}, {"faults_end": "fail-fast"}])
def test_planned_faults_count_only_if_a_violation_has_ended_the_run(how, ends_early, expected):
    check = check_of(DataFiles, cluster_of(peer_bytes=lambda nodes: 1))
    share_file(check, 1, 2)
    check.run.schedule = SimpleNamespace(faults=[SimpleNamespace(family="partition")])
    if ends_early:
        set_course(check.run, **how)
    assert outcome(check, invalid()) == expected


@pytest.mark.parametrize(("nodes", "adapter", "scans"), [(1, "etcd", False), (1, "store.py", True), (2, "etcd", True)])
async def test_untraced_node_is_scanned_only_if_it_may_share_files(autojump_clock, monkeypatch, nodes, adapter, scans):
    cluster = SimpleNamespace(nodes={number: SimpleNamespace(traced_disk=None, starts=1) for number in range(nodes)})
    check = check_of(DataFiles, cluster, adapter=adapter)
    monkeypatch.setattr(trio.to_thread, "run_sync", in_thread := AsyncMock())
    with trio.move_on_after(1):
        await check.during_workload()
    assert any(call.args == (check.scan,) for call in in_thread.call_args_list) == scans
