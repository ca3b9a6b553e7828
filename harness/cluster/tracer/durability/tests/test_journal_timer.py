"""After the journal's timer, a power loss keeps new names without their unsynced data."""

from types import SimpleNamespace

import pytest

from telegraft.harness.checks.nodes.disks import hints
from telegraft.harness.cluster.topology import Topology
from telegraft.harness.cluster.tracer.messages import Loss, TracerStatus


def files_after_loss(disk, *, is_after_timer=True):
    disk.power.roll_back(None, is_after_timer=is_after_timer)
    return {path.name: path.read_bytes() for path in disk.home.iterdir()}


@pytest.mark.parametrize("follows_ext4", [False, True])
@pytest.mark.parametrize(("is_after_timer", "files"), [(False, {"old": b"data"}), (True, {"new": b""})])
def test_only_the_timer_empties_an_unsynced_compaction(follows_ext4, is_after_timer, files, make_disk):
    disk = make_disk({"old": b"data"}, follows_ext4=follows_ext4)
    disk.write("new", b"data")
    (disk.home / "old").unlink()
    assert files_after_loss(disk, is_after_timer=is_after_timer) == files
    assert not any(file.ext4_keeps for file in disk.status.losses[-1].files)


@pytest.mark.parametrize(("follows_ext4", "content"), [(False, b"old"), (True, b"new")])
def test_the_timer_hides_a_missing_sync_of_a_directory_only_on_ext4(follows_ext4, content, make_disk):
    disk = make_disk({"f": b"old"}, follows_ext4=follows_ext4)
    disk.write("draft", b"new")
    disk.sync("draft")
    disk.rename("draft", "f")
    disk.write("draft", b"next")
    assert files_after_loss(disk)["f"] == content


def left_out(*statuses, **options):
    settings = SimpleNamespace(crash_states=())
    disks = {number: SimpleNamespace(status=status, settings=settings) for number, status in enumerate(statuses, 1)}
    return [fault.partition(" the journal")[0] for hint in hints(disks, **options) for fault in hint.faults]


@pytest.mark.parametrize(
    ("follows_ext4", "is_after_timer", "compacts", "has_seen_copy", "missing"),
    [
        (True, False, False, False, ["after"]),
        (True, True, False, False, ["before"]),
        (False, True, False, False, []),  # without a copy, it has undone the names
        (False, True, True, True, ["before"]),
        (False, True, False, True, ["after"]),  # it has missed the copy
        (True, True, False, True, ["before", "after"]),
    ],
)
def test_the_verdict_names_the_states_that_no_loss_has_left(
    follows_ext4, is_after_timer, compacts, has_seen_copy, missing, make_disk
):
    disk = make_disk({"old": b"data"}, follows_ext4=follows_ext4)
    disk.write("new", b"data")
    if compacts:
        (disk.home / "old").unlink()
    assert left_out(disk.status) == []

    disk.status.has_seen_copy = has_seen_copy
    disk.power.roll_back(None, is_after_timer=is_after_timer)
    assert left_out(disk.status) == [f"a power loss {when}" for when in missing]


def test_the_nodes_of_a_tier_share_their_states_but_tiers_do_not():
    before = TracerStatus(has_seen_writes=True, losses=[Loss(0, ())])
    after = TracerStatus(has_seen_writes=True, losses=[Loss(0, (), is_after_timer=True, has_kept_names=True)])
    stateless = TracerStatus(losses=[Loss(0, ())])
    assert left_out(before, after) == []
    assert left_out(stateless, before, after, topology=Topology(1, {"db": 1, "queue": 1})) == [
        "a power loss of db after",
        "a power loss of queue before",
    ]
