"""After the journal's timer, a power loss keeps new names without their unsynced data."""

import pytest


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
