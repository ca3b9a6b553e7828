"""Applies the layers of an image to a folder.

A node has only one user, so that user owns everything, can read every file and can write to every folder. Devices,
named pipes, extended attributes and the setuid and setgid bits are left out.
"""

import os
import stat
import tarfile
from pathlib import Path
from typing import IO

from telegraft.harness.cluster.machines.confined_paths import is_real_folder, locate, remove_tree
from telegraft.harness.cluster.machines.image_archive import Budget, ImageError, TarReader

WHITEOUT = ".wh."
OPAQUE = ".wh..wh..opq"
KEPT_MODE_BITS = 0o1777


class Layer:
    """One layer, on top of those that are already in ``root``."""

    def __init__(self, file: IO[bytes], root: Path, budget: Budget) -> None:
        self._tar = TarReader(file, budget)
        self._root = root
        self._budget = budget
        self._own = {root}  # whiteouts spare the paths of their own layer, wherever they come in it

    def apply(self) -> None:
        for member in self._tar.members():
            path = self._place_of(member.name)
            if path == self._root:
                continue

            self._add_folder(path.parent)
            if path.name == OPAQUE:
                self._hide(path.parent)
            elif path.name.startswith(WHITEOUT):
                self._hide(path.with_name(path.name.removeprefix(WHITEOUT)))
            else:
                self._add(member, path)

    def _place_of(self, name: str) -> Path:
        """Follow the links among the parents, but not the last one, which an entry replaces."""
        path = Path(name)
        if ".." in path.parts or path.name == f"{WHITEOUT}..":
            raise ImageError(f"a layer has the path {name!r}, which could lead outside the image")
        return locate(self._root, path.parent) / path.name

    def _add_folder(self, path: Path) -> None:
        if path in self._own and path.exists():
            return
        self._add_folder(path.parent)
        self._own.add(path)
        if not path.exists():
            self._budget.spend(entries=1)
            path.mkdir(0o755)

    def _hide(self, path: Path) -> None:
        if path not in self._own:
            remove_tree(path)
        elif is_real_folder(path):
            for child in list(path.iterdir()):
                self._hide(child)

    def _add(self, member: tarfile.TarInfo, path: Path) -> None:
        self._own.add(path)
        if not (member.isdir() and is_real_folder(path)):
            remove_tree(path)

        mode = member.mode & KEPT_MODE_BITS
        if member.isdir():
            path.mkdir(exist_ok=True)
            path.chmod(mode | stat.S_IRWXU)
        elif member.issym():
            path.symlink_to(member.linkname)
        elif member.islnk():
            original = self._place_of(member.linkname)
            if not os.path.lexists(original):
                raise ImageError(f"{member.name!r} is a hard link to {member.linkname!r}, which is not in the image")
            os.link(original, path, follow_symlinks=False)
        elif member.isreg():
            self._tar.copy(member, path)
            path.chmod(mode | stat.S_IRUSR)
            os.utime(path, (member.mtime, member.mtime))  # Python and Java validate their caches by it
