"""Describes what a power loss or a start has changed in a node's directory."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster.tracer.files.file_tree import Content, FileId, Tree
from telegraft.harness.cluster.tracer.messages import LostFile

NAME_LOST = "was gone, because its directory was not synced"
NAME_BACK = "was back, because its directory was not synced"
OLD_FILE = "was the file that it had replaced, because its directory was not synced"
DATA_LOST = "lost unsynced data"
DATA_DROPPED = "lost data that a failed sync had dropped, although a later sync succeeded"
METADATA_LOST = "lost an unsynced change of its mode, owner or attributes"


class Image(NamedTuple):
    """One state of a directory."""

    tree: Tree
    contents: Mapping[FileId, Content]

    def content(self, path: Path) -> Content | None:
        return self.contents.get(self.tree[path].file, Content()) if path in self.tree else None

    def size(self, path: Path) -> int | None:
        content = self.content(path)
        return None if content is None else content.size

    def agrees_with(self, other: Image, path: Path) -> bool:
        mine = self.content(path)
        theirs = other.content(path)
        if mine is None or theirs is None:
            return mine is theirs
        return self.tree[path] == other.tree[path] and mine.size == theirs.size and not mine.pages_unlike(theirs)


def describe_start(top: Path, before: Image, after: Image) -> Iterator[LostFile]:
    """Yield what a start has changed. It ran on a copy of ``before``, so only paths and bytes can be compared."""
    for path in sorted(before.tree | after.tree):
        old = before.content(path)
        new = after.content(path)
        if old is None or new is None:
            what = "was created" if old is None else "was removed"
        elif old.size != new.size or old.pages_unlike(new):
            what = "was changed"
        else:
            continue
        if path.parent in before.tree and path.parent in after.tree:
            yield LostFile(str(path.relative_to(top)), before.size(path), after.size(path), what, ext4_keeps=False)


def describe(top: Path, before: Image, after: Image, on_ext4: Image, dropped: set[FileId]) -> Iterator[LostFile]:
    """Yield the differences. A directory that is gone, back or replaced stands for everything below it."""
    renamed: dict[Path, bool] = {}  # whether ext4 would have kept the change
    for path in sorted(before.tree | after.tree):
        if before.agrees_with(after, path):
            continue
        if path not in after.tree:
            what = NAME_LOST
        elif path not in before.tree:
            what = NAME_BACK
        elif before.tree[path].file != after.tree[path].file:
            what = OLD_FILE
        elif before.content(path) == after.content(path):
            what = METADATA_LOST
        else:
            what = DATA_DROPPED if after.tree[path].file in dropped else DATA_LOST

        ext4_keeps = not after.agrees_with(on_ext4, path)
        if what in (NAME_LOST, NAME_BACK, OLD_FILE):
            renamed[path] = ext4_keeps
        if path.parent not in renamed or (ext4_keeps and not renamed[path.parent]):
            yield LostFile(str(path.relative_to(top)), before.size(path), after.size(path), what, ext4_keeps)
