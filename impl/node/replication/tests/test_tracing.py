"""The trace of a node: complete before anything leaves, bounded, and never a danger to the node."""

import errno
import json
import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from telegraft.harness.simulation.cluster.machines import CLUSTER_NAME
from telegraft.impl.chat.commands import CreateUser
from telegraft.impl.node.replication.tracing import DEFAULT_LIMIT_BYTES, Trace
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask
from telegraft.impl.raft import Core, Settings
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.events import Propose, Tick
from telegraft.impl.raft.messages import Base, HardState
from telegraft.impl.raft.step_record import DIGEST_BYTES, MAX_KNOWN_DIGESTS, RecordedEnd, digest
from telegraft.impl.runtime.config import NodeConfig
from telegraft.model_checks.conformance.traces.reader import TraceFile

SECRET = b"meet me at the old bridge"


def single() -> Core:
    """A node that stands for election, and waits for its disk."""
    return Core(Settings(node_id=1, run_id=1), base=Base(configuration=initial_configuration([1])))


def trace_of(path: Path, life: str = "a", **options: Any) -> tuple[Trace, Core]:
    trace, core = Trace(path, 1, life, **options), single()
    trace.start(core, "test", HardState(), core.log.base, ())
    return trace, core


def step(trace: Trace, core: Core, times: int = 1):
    for _ in range(times):
        event = Tick(0)
        trace.step(core, event, core.step(event))


def records(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_bytes().splitlines()]


def test_records_are_gathered_and_written_at_once(tmp_path):
    path = tmp_path / "deep" / "trace.jsonl"
    trace, core = trace_of(path)
    assert [record["record"] for record in records(path)] == ["start"]
    step(trace, core, 3)
    assert len(records(path)) == 1
    trace.flush()
    assert [record["seq"] for record in records(path)] == [0, 1, 2, 3]
    step(trace, core)
    trace.close()
    assert len(records(path)) == 5
    assert not trace.recording


def test_a_trace_has_the_limit_that_the_configuration_names():
    assert NodeConfig.model_fields["trace_limit_bytes"].default == DEFAULT_LIMIT_BYTES


def test_a_trace_omits_client_payloads(tmp_path):
    path = tmp_path / "trace.jsonl"
    trace, core = trace_of(path)
    step(trace, core, 100)
    event = Propose(((7, SECRET),))
    trace.step(core, event, core.step(event))
    trace.close()
    text = path.read_bytes()
    assert digest(SECRET).encode() in text
    assert not any(word in text for word in SECRET.split() if len(word) > 3)
    assert len(digest(SECRET)) == 2 * DIGEST_BYTES


def test_a_trace_records_refusals(tmp_path):
    path = tmp_path / "trace.jsonl"
    trace, core = trace_of(path)
    event = Propose(((7, b"nobody leads"),))
    trace.step(core, event, core.step(event))
    trace.close()
    (_, step) = records(path)
    assert step["effects"] == {"refused": [[7, "not-leader"]]}


def test_the_digest_cache_is_bounded(tmp_path):
    trace, _ = trace_of(tmp_path / "trace.jsonl")
    encoder = trace._encoder
    said = [encoder._digest(b"%d" % number) for number in range(2 * MAX_KNOWN_DIGESTS)]
    assert said == [digest(b"%d" % number) for number in range(2 * MAX_KNOWN_DIGESTS)]
    assert len(encoder._digests) <= MAX_KNOWN_DIGESTS


class FullDisk:
    """Has room for ``room_bytes``: a write beyond it is cut short. A file that is cut makes room again."""

    def __init__(self, path: Path, room_bytes):
        self.path, self.room_bytes = path, room_bytes

    def __call__(self, descriptor: int, data: bytes) -> int:
        room = self.room_bytes - self.path.stat().st_size
        if room <= 0:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return os.write(descriptor, data[:room])


@pytest.mark.parametrize("room_bytes", range(1500, 1700, 9))
def test_a_full_disk_ends_the_trace_with_a_mark_and_not_the_node(room_bytes, tmp_path):
    """Wherever in a line the room ends: what is left are whole records, and the mark."""
    path = tmp_path / "trace.jsonl"
    trace, core = trace_of(path, write=FullDisk(path, room_bytes))
    for _ in range(50):
        step(trace, core, 2)
        trace.flush()
        trace.flush()  # a turn without steps
    trace.close()
    *others, end = records(path)
    assert end["record"] == "end"
    assert os.strerror(errno.ENOSPC) in end["why"]
    assert [record["seq"] for record in others] == list(range(len(others)))
    assert core.role == "candidate"


def failing(error) -> Callable[[int, bytes], int]:
    def write(descriptor: int, data: bytes) -> int:
        raise OSError(error, os.strerror(error))

    return write


def test_a_disk_that_fails_ends_the_trace_and_not_the_node(tmp_path):
    path = tmp_path / "trace.jsonl"
    trace, core = trace_of(path, write=failing(errno.EIO))
    step(trace, core, 5)
    trace.flush()
    trace.close()
    assert path.read_bytes() == b""


def test_an_unopenable_trace_file_does_not_stop_the_node(tmp_path):
    (tmp_path / "file").touch()
    trace, core = trace_of(tmp_path / "file" / "trace.jsonl")
    step(trace, core, 5)
    trace.close()
    assert not trace.recording


async def test_a_node_traces_each_step_of_its_core(tmp_path, virtual_clock):
    path = tmp_path / "trace.jsonl"
    async with ScriptedCluster(tmp_path, 1, seed=1, trace_file=path).running() as cluster:
        await ask(await cluster.leader(), CreateUser("t", "ann"))
        await cluster.stop(1)
    start, *steps = records(path)
    assert (start["record"], start["cluster"], start["node"]) == ("start", CLUSTER_NAME, 1)
    assert [step["seq"] for step in steps] == list(range(1, len(steps) + 1))
    assert {"Tick", "Persisted", "Propose"} <= {step["event"]["type"] for step in steps}
    assert {"persist", "accepted", "apply"} <= {effect for step in steps for effect in step.get("effects", ())}


def test_a_pipe_is_not_traced_to_because_it_could_block_the_node(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert not Trace(tmp_path / "pipe", 1, "run").recording


class ShortWrites:
    """Writes small pieces. Beyond ``capacity_bytes`` it fails: always on a full disk, and otherwise once."""

    capacity_bytes = math.inf

    def __init__(self, error):
        self._error = error

    def __call__(self, descriptor, data):
        self.descriptor = descriptor
        room_bytes = self.capacity_bytes - os.lseek(descriptor, 0, os.SEEK_CUR)
        if room_bytes > 0:
            return os.write(descriptor, data[: min(room_bytes, 100)])
        if self._error != errno.ENOSPC:
            self.capacity_bytes = math.inf
        raise OSError(self._error, os.strerror(self._error))


@pytest.mark.parametrize("is_torn", [False, True])
@pytest.mark.parametrize("room_bytes", [0, 20, 200])
@pytest.mark.parametrize(("ending", "least"), [("exit", 13), ("limit", 4), ("ENOSPC", 5), ("EIO", 7)])
def test_a_later_process_appends_all_its_steps_or_the_first_and_a_marker(ending, least, room_bytes, is_torn, tmp_path):
    path = tmp_path / "trace.jsonl"
    trace, core = trace_of(path)
    step(trace, core, 12)
    trace.close()
    size_bytes = path.stat().st_size
    trace_of(path, "without space", write=FullDisk(path, size_bytes))[0].close()
    assert path.stat().st_size == size_bytes
    os.truncate(path, size_bytes - 10 * is_torn)
    before = path.read_bytes()

    write = ShortWrites(getattr(errno, ending, None))
    limit_bytes = size_bytes * 7 // 4 - room_bytes if ending == "limit" else 2**20
    trace, core = trace_of(path, "later", limit_bytes=limit_bytes, write=write)
    for turn in range(6):
        if turn == 3 and hasattr(errno, ending):
            write.capacity_bytes = path.stat().st_size + room_bytes
        step(trace, core, 2)
        trace.flush()
    trace.close()

    with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        os.fstat(write.descriptor)
    assert path.read_bytes().startswith(before)
    assert path.stat().st_size <= limit_bytes + 200
    file = TraceFile(path)
    lines = [line for line in file if line.life == "later"]
    assert file.torn_lines == is_torn
    if ending == "limit":
        assert str(limit_bytes) in lines[-1].body.why
    if ending != "exit":
        assert isinstance(lines.pop().body, RecordedEnd)
    assert not isinstance(lines[-1].body, RecordedEnd)
    assert [line.seq for line in lines] == list(range(max(len(lines), least)))
