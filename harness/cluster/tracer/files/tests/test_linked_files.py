"""Restoring a crash image changes no file outside the node's directory."""

from contextlib import closing

from telegraft.harness.cluster.tracer.files.file_tree import regular_files
from telegraft.harness.cluster.tracer.files.live_files import LiveFiles
from telegraft.harness.cluster.tracer.files.lost_files import Image
from telegraft.harness.cluster.tracer.files.tree_watcher import TreeWatcher


def tree_of(directory):
    with closing(TreeWatcher(directory)) as watcher:
        watcher.take_differences()
        return watcher.names.tree(directory, watcher.root)


def test_file_that_is_linked_from_outside_is_replaced_and_not_patched(tmp_path):
    snapshot = tmp_path / "node/snapshot"
    snapshot.parent.mkdir()
    snapshot.write_text("of the image")
    files = LiveFiles(snapshot.parent, {})
    tree = tree_of(snapshot.parent)
    image = Image(tree, files.read(regular_files(tree), lambda file: False))

    seed = tmp_path / "seed"
    seed.write_text("of the user")
    seed.chmod(0o400)
    snapshot.unlink()
    snapshot.hardlink_to(seed)
    files.restore(tree_of(snapshot.parent), image)
    assert snapshot.read_text() == "of the image"
    assert (seed.read_text(), seed.stat().st_mode & 0o777) == ("of the user", 0o400)
