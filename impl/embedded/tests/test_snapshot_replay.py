"""An embedded sole voter verifies a snapshot before it replaces the log."""

import json

import pytest

from telegraft.embedded import ConfigError, NotDone
from telegraft.impl.embedded.tests.clusters import Journal, alone, retried
from telegraft.impl.storage.snapshots import SnapshotWriter

pytestmark = pytest.mark.long


class Lossy(Journal):
    def snapshot(self):
        return json.dumps(self.items[:1]).encode()


class Unrestorable(Journal):
    def restore(self, snapshot):
        raise KeyError("bug")


class Unstable(Journal):
    """Equal states have different snapshots."""

    def snapshot(self):
        return json.dumps([id(self), self.items]).encode()

    def restore(self, snapshot):
        _, self.items = json.loads(snapshot)


class Nondeterministic(Journal):
    def apply(self, command):
        super().apply(command)
        return id(self)


def snapshots(folder):
    return sorted(file.name for file in folder.glob("snapshots/*"))


@pytest.mark.parametrize("kind", [Journal, Unstable])
async def test_verified_snapshots_replace_the_log_without_touching_the_live_machine(tmp_path, kind):
    machine = kind()
    options = {"machine_factory": kind, "keep_entries": 0, "keep_responses": 2}
    async with alone(tmp_path / "node", machine, **options) as node:
        for item in "abcd":
            await retried(node.execute, item, request_id=item)
            view = await node.backup(tmp_path / item)
        assert not node.status().alarms
        assert node._member.raft.snapshots.newest.base.index == view.index
    assert (machine.items, machine.restored) == ([*"abcd"], 0)

    async with alone(tmp_path / "node", kind()) as node:
        assert await retried(node.query) == [*"abcd"]


async def test_damaged_state_does_not_replace_the_log_and_a_restart_repairs_it(tmp_path):
    machine = Journal()
    async with alone(tmp_path / "node", machine, machine_factory=Journal, keep_entries=0) as node:
        await retried(node.execute, "a", request_id="a")
        await node.backup(tmp_path / "first")
        before = snapshots(tmp_path / "node")
        await retried(node.execute, "b", request_id="b")
        machine.items[0] = "damaged"

        with pytest.raises(NotDone, match="gives another state"):
            await node.backup(tmp_path / "second")
        assert "snapshot-unverified" in node.status().alarms
    assert snapshots(tmp_path / "node") == before

    async with alone(tmp_path / "node") as node:
        assert await retried(node.query) == ["a", "b"]


@pytest.mark.parametrize(
    ("kind", "cause"),
    [(Lossy, "does not give the state"), (Unrestorable, "fails to replay"), (Nondeterministic, "another result")],
)
async def test_faulty_state_machine_keeps_its_log_and_keeps_serving(tmp_path, kind, cause):
    async with alone(tmp_path / "node", kind(), machine_factory=kind, keep_entries=0) as node:
        for item in "ab":
            await retried(node.execute, item, request_id=item)
        with pytest.raises(NotDone, match=cause):
            await node.backup(tmp_path / "backup")
        assert await retried(node.query) == ["a", "b"]
    assert not snapshots(tmp_path / "node")


async def test_node_without_a_factory_creates_no_second_machine_and_reads_its_snapshot_back(tmp_path, monkeypatch):
    calls = []

    class Single(Journal):
        def __init__(self):
            super().__init__()
            calls.append("create")

        def apply(self, command):
            calls.append("apply")

    async with alone(tmp_path / "node", Single(), keep_entries=0) as node:
        await retried(node.execute, "a", request_id="a")
        write = SnapshotWriter.write
        with monkeypatch.context() as patch:
            patch.setattr(SnapshotWriter, "write", lambda writer, block: write(writer, block[:-1]))
            with pytest.raises(NotDone):
                await node.backup(tmp_path / "backup")
        assert not snapshots(tmp_path / "node")

        await node.backup(tmp_path / "backup")
    assert calls == ["create", "apply"]


async def test_factory_must_create_new_state_machines(tmp_path):
    machine = Journal()
    other = Journal()
    causes = [
        (lambda: machine, "a new state machine"),
        (lambda: other, "a new state machine"),
        (object, "synchronous method"),
        (lambda: 1 / 0, "ZeroDivisionError"),
        (other, "Invalid machine_factory"),
    ]
    for factory, cause in causes:
        with pytest.raises(ConfigError, match=cause):
            async with alone(tmp_path / "node", machine, machine_factory=factory):
                pass
    assert not (tmp_path / "node").exists()
