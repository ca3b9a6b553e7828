"""Finds and removes files below a folder whose symbolic links must not be followed on the host."""

import errno
import os
import stat
from collections.abc import Collection
from pathlib import Path

ROOT = Path("/")
MAX_LINKS = 40  # as in Linux
MAX_DEPTH = 128


def below(root: Path, path: Path) -> Path:
    """Return where the host has an absolute path that is already resolved."""
    return root.joinpath(*path.parts[1:])


def resolve(root: Path, path: str | Path, *, hidden: Collection[Path] = ()) -> Path:
    """Return the absolute path, without links, that ``path`` means to a process with this root. Raises ``OSError``.

    The path need not exist. The folders in ``hidden`` count as empty.
    """
    found: list[str] = []
    pending = str(path).split("/")[::-1]
    links = 0
    while pending:
        name = pending.pop()
        if name == "..":
            del found[-1:]
        if name in ("", ".", ".."):
            continue

        on_host = os.path.join(root, *found, name)
        if os.path.islink(on_host) and not any(ROOT.joinpath(*found).is_relative_to(one) for one in hidden):
            target = os.readlink(on_host)
            pending += target.split("/")[::-1]
            links += 1
            if target.startswith("/"):
                found.clear()
        else:
            found.append(name)
        if links > MAX_LINKS or len(found) > MAX_DEPTH:
            raise OSError(errno.ELOOP, "Too many levels of links or folders", str(path))
    return ROOT.joinpath(*found)


def locate(root: Path, path: str | Path) -> Path:
    """Return where the host has what ``path`` means to a process with this root. Raises ``OSError``."""
    return below(root, resolve(root, path))


def is_real_folder(path: Path) -> bool:
    return not path.is_symlink() and path.is_dir()


def remove_tree(path: Path) -> None:
    """Remove a file, a link or a folder, if it exists, whatever the modes of the folders are."""
    folders = []
    pending = [path]
    while pending:
        found = pending.pop()
        if is_real_folder(found):
            found.chmod(stat.S_IRWXU)
            folders.append(found)
            pending += found.iterdir()
        else:
            found.unlink(missing_ok=True)
    for folder in reversed(folders):
        folder.rmdir()
