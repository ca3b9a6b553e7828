"""Reads the files of a directory again and again, and replaces them with an image, at the cost of what differs."""

import os
import stat
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from telegraft.harness.cluster.tracer.files import file_tree
from telegraft.harness.cluster.tracer.files.file_tree import ZERO_BLOCK, Content, FileId, Rewrite, Tree, regular_files
from telegraft.harness.cluster.tracer.files.lost_files import Image
from telegraft.harness.cluster.tracer.files.open_file import MEMORY_FILE_SYSTEMS

QUIET_NS = 50_000_000
"""File times are coarse, and are set before the data. So they show only the changes of a file that had been quiet."""


class LiveFiles:
    """Methods raise ``OSError``. Unchanged blocks are shared between all results."""

    def __init__(self, directory: Path, known: Mapping[FileId, Content]) -> None:
        self._has_exact_times = file_tree.file_system_type(directory) not in MEMORY_FILE_SYSTEMS
        self._contents = dict(known)
        self._versions: dict[FileId, tuple[int, int]] = {}  # of the files that were quiet when they were read

    def read(self, files: Mapping[FileId, Path], is_mapped: Callable[[FileId], bool]) -> dict[FileId, Content]:
        """A store into a mapping need not change the file's time, so such files are always read."""
        quiet_since_ns = file_tree.file_clock_ns() - QUIET_NS
        contents = {}
        versions = {}
        for file, path in files.items():
            status = os.lstat(path)
            version = (status.st_size, status.st_ctime_ns)
            is_unchanged = self._versions.get(file) == version and not is_mapped(file)
            contents[file] = self._contents[file] if is_unchanged else self._read(file, path)
            if status.st_ctime_ns < quiet_since_ns:
                versions[file] = version

        self._contents = contents
        self._versions = versions
        return contents

    def _read(self, file: FileId, path: Path) -> Content:
        earlier = self._contents.get(file, Content()).blocks
        with open(path, "rb", buffering=0) as opened:
            status = os.fstat(opened.fileno())
            content = Content(status.st_size, {}, status.st_mtime_ns)
            for at, block in file_tree.read_blocks(opened.fileno(), content.size, range(content.size)):
                if block != ZERO_BLOCK:
                    content.blocks[at] = earlier[at] if block == earlier.get(at) else block
        return content

    def read_unused(self, tree: Tree) -> dict[FileId, Content]:
        """A new mapping changes the file's time at its first store, except in memory."""
        return self.read(regular_files(tree), lambda file: not self._has_exact_times)

    def restore(self, current: Tree, image: Image, *, is_fresh: bool = False) -> None:
        """Turn the tree ``current``, which nothing is using, into the image. ``is_fresh`` keeps none of its files."""
        contents = self.read_unused(current)
        kept = {} if is_fresh else _same_paths(image, Image(current, contents))

        def new_id(file: FileId) -> FileId:
            return kept.get(file) or file._replace(born_ns=-1 - file.born_ns)  # which no current file has

        rewrites = {}
        for file, content in image.contents.items():
            if file not in kept:
                rewrites[new_id(file)] = Rewrite(content, [])
            elif (now := contents[kept[file]]) != content or now.modified_ns != content.modified_ns:
                rewrites[kept[file]] = Rewrite(content, content.pages_unlike(now))
        wanted = {
            path: entry if kept.get(entry.file) == entry.file else replace(entry, file=new_id(entry.file))
            for path, entry in image.tree.items()
        }
        file_tree.restore(current, wanted, rewrites)

        written = {file: path for file, path in regular_files(wanted).items() if file in rewrites}
        self._contents = contents | {file_tree.identify(path): rewrites[file].content for file, path in written.items()}


def _same_paths(wanted: Image, current: Image) -> dict[FileId, FileId]:
    """Map each directory and regular file to the one that has its path now, unless either has several names."""
    names = Counter(entry.file for entry in wanted.tree.values())
    kept = {}
    for path, entry in wanted.tree.items():
        now = current.tree.get(path)
        if now is not None and stat.S_ISDIR(entry.mode) and stat.S_ISDIR(now.mode):
            kept[entry.file] = now.file  # or else its metadata would be written again at every restore
        if now is None or entry.file not in wanted.contents or now.file not in current.contents:
            continue
        if names[entry.file] == os.lstat(path).st_nlink == 1:  # a user's file may be linked here
            kept[entry.file] = now.file
    return kept


def write_copy(image: Image, top: Path, copy: Path) -> None:
    """Write the image of the directory ``top`` into a new one."""
    tree = {copy / path.relative_to(top): entry for path, entry in image.tree.items()}
    file_tree.restore({}, tree, {file: Rewrite(content, []) for file, content in image.contents.items()})
