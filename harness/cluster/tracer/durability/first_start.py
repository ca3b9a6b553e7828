"""Carries what a node has left unsynced at its first start over a power loss that spares it.

Losing the name of a data directory empties a node, which would hide every other finding of the run. So only the node's
last power loss takes such things. The earlier ones treat them as a plain kill does: they stay, and still need a sync.

What a node creates for its first client comes too late to be spared, such as the log of a standalone ZooKeeper 3.8.
"""

from dataclasses import replace
from typing import NamedTuple

from telegraft.harness.cluster.tracer.files.file_tree import Content, Entry, FileId, Tree
from telegraft.harness.cluster.tracer.files.tree_watcher import Difference


class Spared(NamedTuple):
    """The unsynced part of a first start, after a power loss."""

    tree: Tree  # what the loss has left
    changes: list[list[Difference]]  # of names, oldest first; those in one list were seen together
    synced: dict[FileId, Content]  # of the files with spared content, and of those that the changes have removed

    def with_ids_of(self, tree: Tree) -> Spared:
        """A file that has got a name back in the loss is a new file. ``tree`` has the same paths, as they are now."""
        ids = {entry.file: tree[path].file for path, entry in self.tree.items() if path in tree}

        def renewed(entry: Entry | None) -> Entry | None:
            return entry and replace(entry, file=ids.get(entry.file, entry.file))

        def renewed_change(change: Difference) -> Difference:
            directory = ids.get(change.slot.directory, change.slot.directory)
            return Difference(change.slot._replace(directory=directory), renewed(change.old), renewed(change.new))

        changes = [list(map(renewed_change, together)) for together in self.changes]
        return Spared(tree, changes, {ids.get(file, file): content for file, content in self.synced.items()})
