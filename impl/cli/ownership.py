"""Keeps a command that runs as root from leaving files that the node's own account cannot use.

The account is the owner of the directory or, if that is yet to be created, of its nearest existing parent. The command
keeps its privileges, because its input may be readable only by root, and hands over the files that it has created when
it ends. The account can change the directory meanwhile, so links are never followed or handed over.
"""

import os
import shlex
import stat
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from telegraft.impl.runtime.output import ERROR, print_warning

ROOT: Final = 0


@contextmanager
def keeping_owner(directory: Path, *, except_for: Collection[str] = ()) -> Iterator[None]:
    """As root, give what the block creates in ``directory`` to its account, also after an error. Files with a name
    in ``except_for`` stay with root."""
    if os.geteuid() != ROOT:
        yield
        return

    top = Path(os.path.realpath(directory))  # becomes the highest directory that the block may create
    while not os.path.exists(top.parent):
        top = top.parent
    owner = os.stat(top if os.path.exists(top) else top.parent)
    if owner.st_uid == ROOT:
        yield
        return

    earlier = {path: os.fstat(descriptor).st_ino for path, descriptor in _owned_by_root(top)}
    try:
        yield
    finally:
        _hand_over(top, owner, earlier, {*except_for, "lost+found"})


def advice_for_root(directory: Path) -> str:
    """Return a line to append to a confirmation if a new data directory belongs to root, and otherwise ""."""
    if directory.stat().st_uid != ROOT:
        return ""
    return f"\nThe files belong to root. If the node runs as another user: chown -R USER: {shlex.quote(str(directory))}"


def _hand_over(top: Path, owner: os.stat_result, earlier: dict[Path, int], exempt: set[str]) -> None:
    """``earlier`` has root's files from before, with their inodes. They stay root's if replaced or renamed."""
    account = f"{owner.st_uid}:{owner.st_gid}"
    given = []
    kept = []
    for path, descriptor in _owned_by_root(top):
        if path.name in exempt:
            continue
        if path not in earlier and os.fstat(descriptor).st_ino not in earlier.values():
            with suppress(OSError):  # reported below
                os.fchown(descriptor, owner.st_uid, owner.st_gid)
        if os.fstat(descriptor).st_uid == ROOT:
            kept.append(path)
        else:
            given.append(path)

    if given:
        ERROR.write_line(f"the new files in {top} now belong to {account}, not to root")
    if kept:
        remedy = f"chown -R {account} {shlex.quote(str(top))}"
        print_warning(f"{min(kept)} belongs to root. If the node cannot use it, run: {remedy}")


def _owned_by_root(top: Path) -> Iterator[tuple[Path, int]]:
    """Yield the path and an open descriptor of each of root's directories and files, from ``top`` down."""
    if not os.path.isdir(top) or not os.access(top, os.R_OK):  # root may have no rights on a network file system
        return
    for folder, _, names, folder_descriptor in os.fwalk(top, topdown=False):
        for name in (*names, "."):
            try:
                descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder_descriptor)
            except OSError:  # a symbolic link or a socket, or it is gone
                continue
            try:
                status = os.fstat(descriptor)
                has_other_name = status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode)
                if status.st_uid == ROOT and not has_other_name:
                    yield Path(folder, name), descriptor
            finally:
                os.close(descriptor)
