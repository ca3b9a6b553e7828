"""``telegraft backup`` saves a complete snapshot or no file."""

import sys
from functools import cache
from pathlib import Path

import httpx2
import msgspec
import pytest
import trio

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.api.schemas import status
from telegraft.impl.api.tests.fake_service import STATUS
from telegraft.impl.cli.backups.backup import LOG_PERIOD_S, STALL_TIMEOUT_S, download, progress_display
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import REQUEST_TIMEOUT_S, NodeApi, OperatorError
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base
from telegraft.impl.storage.disk import RealFile
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.snapshots import SnapshotStore


@cache
def a_snapshot():
    """The bytes of one, as a node sends them."""
    disk = SimulatedDisk()
    disk.make_directory(Path("/d"))
    writer = SnapshotStore(disk, Path("/d/snapshots"), Identity("tea", 1)).create(
        Base(12, 1, initial_configuration((1, 2, 3)), 0)
    )
    writer.write(b"state" * 100)
    return disk.read_file(writer.finish().path)


class Node:
    """Sends ``snapshot`` to every client that asks."""

    def __init__(self, snapshot=None):
        self.snapshot = snapshot or a_snapshot()
        self.asked = []

    async def save(self, file, *, fresh=True):
        http = open_http(1.0, httpx2.MockTransport(self.answer))
        return await download(NodeApi("http://node-2", http), file, fresh=fresh)

    def answer(self, request):
        self.asked.append(request.url.raw_path.decode())
        if request.url.path == "/v1/status":
            return httpx2.Response(200, content=status(STATUS).model_dump_json())
        headers = {"Telegraft-Snapshot-Index": "12", "Content-Length": str(len(a_snapshot()))}
        return httpx2.Response(200, content=self.snapshot, headers=headers)


@pytest.mark.parametrize(("fresh", "query"), [(False, ""), (True, "?fresh=true")])
async def test_a_backup_is_the_snapshot_that_was_asked_for(tmp_path, fresh, query):
    node = Node()
    assert await node.save(tmp_path / "backup", fresh=fresh) == (12, len(a_snapshot()), False)
    assert (tmp_path / "backup").read_bytes() == a_snapshot()
    assert node.asked == ["/v1/status", f"/v1/cluster/snapshot{query}"]


async def test_a_backup_is_private_and_durable_before_it_has_its_name(tmp_path, monkeypatch):
    """What a command that was killed has left is not in the way."""
    file, draft = tmp_path / "backup", tmp_path / "backup.part"
    draft.write_bytes(b"more than will come" * 1000)
    synced = []
    sync = RealFile.sync

    def syncing(one):
        sync(one)
        synced.append((draft.stat().st_size, file.exists()))

    monkeypatch.setattr(RealFile, "sync", syncing)
    await Node().save(file)
    assert synced == [(len(a_snapshot()), False)]
    assert file.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("offset", [3, 40, 300, -5, None])
async def test_damaged_or_truncated_download_is_discarded(tmp_path, offset):
    (tmp_path / "backup").write_bytes(b"of yesterday")
    sent = bytearray(a_snapshot())
    if offset is None:
        del sent[100:]
    else:
        sent[offset] ^= 4
    with pytest.raises(
        OperatorError, match=r"the (backup arrived damaged at byte|download ended early, after 100).*try again"
    ):
        await Node(bytes(sent)).save(tmp_path / "backup")
    assert [(path.name, path.read_bytes()) for path in tmp_path.iterdir()] == [("backup", b"of yesterday")]


async def test_a_node_that_does_not_answer_is_given_up_at_once(tmp_path):
    """A paused process takes the connection, and would be waited for as long as a snapshot may take."""

    def paused(request):
        assert request.extensions["timeout"]["read"] == REQUEST_TIMEOUT_S
        raise httpx2.ReadTimeout("nothing came")

    node = Node()
    node.answer = paused
    with pytest.raises(OperatorError, match="http://node-2 does not respond"):
        await node.save(tmp_path / "backup")


async def test_a_file_that_cannot_be_written_is_reported(tmp_path):
    with pytest.raises(OperatorError, match=r"backup cannot be written \(No such file or directory\)"):
        await Node().save(tmp_path / "nowhere" / "backup")


class SlowNode(Node):
    """Takes an hour for its snapshot and a minute for every 50 bytes of it, and hangs for good at ``hangs_s``."""

    def __init__(self, hangs_s=1e9, *, has_counter=True):
        super().__init__()
        self.hangs_s = trio.current_time() + hangs_s
        self.has_counter = has_counter
        self.prepare_s = 3600 if has_counter else 59

    async def work(self, seconds):
        await trio.sleep(seconds)
        if trio.current_time() >= self.hangs_s:
            await trio.sleep_forever()

    async def answer(self, request):
        if request.url.path == "/v1/status":
            await trio.sleep(10)
            fields = msgspec.json.decode(super().answer(request).content)
            del fields["snapshot_progress_bytes"]
            if self.has_counter:
                fields["snapshot_progress_bytes"] = int(min(trio.current_time(), self.hangs_s) * 1e6)
            return httpx2.Response(200, json=fields)

        async def pieces():
            for start in range(0, len(self.snapshot), 50):
                yield self.snapshot[start : start + 50]
                await self.work(60)

        await self.work(self.prepare_s)
        return httpx2.Response(200, content=pieces(), headers=super().answer(request).headers)


@pytest.mark.long
@pytest.mark.parametrize("has_counter", [True, False], ids=["this release", "70af380"])
async def test_a_backup_may_take_any_time_and_reports_its_progress(tmp_path, autojump_clock, has_counter):
    reports, http = [], open_http(1.0, httpx2.MockTransport(SlowNode(has_counter=has_counter).answer))
    await download(NodeApi("http://node-2", http), tmp_path / "backup", fresh=True, report=reports.append)
    assert (tmp_path / "backup").read_bytes() == a_snapshot()
    assert reports[0].startswith("the node is preparing its snapshot")
    assert reports[-1].startswith("received")


@pytest.mark.long
@pytest.mark.parametrize("hangs_s", [500, 3800], ids=["preparing", "sending"])
async def test_a_backup_that_stalls_fails_and_leaves_no_file(tmp_path, autojump_clock, hangs_s):
    node = SlowNode(hangs_s)
    with trio.fail_at(node.hangs_s + 2 * STALL_TIMEOUT_S), pytest.raises(OperatorError, match="no progress for 90 s"):
        await node.save(tmp_path / "backup")
    assert trio.current_time() > node.hangs_s
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("is_terminal", "shown"), [(True, "\r\x1b[Ka\r\x1b[Kc\r\x1b[Kd\r\x1b[K"), (False, "d\n")], ids=["terminal", "pipe"]
)
def test_progress_is_one_line_on_a_terminal_and_rare_lines_elsewhere(capfd, monkeypatch, is_terminal, shown):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    now_s = 0.0
    with progress_display(lambda: now_s) as report:
        for text, step_s in (("a", 0.01), ("b", 1), ("c", LOG_PERIOD_S), ("d", 0)):
            report(text)
            now_s += step_s
    assert tuple(capfd.readouterr()) == ("", shown)
