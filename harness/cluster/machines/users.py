"""Looks up the one user as which a node runs."""

import grp
import pwd
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster.machines.confined_paths import locate
from telegraft.harness.cluster.machines.image_archive import MAX_METADATA_BYTES, ImageError

MAX_ID = 2**32 - 2


class User(NamedTuple):
    name: str
    uid: int
    gid: int
    home: str


def look_up(text: str, root: Path | None) -> User:
    """Find ``USER`` or ``USER:GROUP``, as names or numbers, in an image or on the host. Raises ``ImageError``."""
    name, _, group = text.partition(":")
    place = "on this machine" if root is None else "in the image"
    user = _user(name or "0", root)
    if user is None:
        raise ImageError(f"there is no user {name!r} {place}; set `user` to another name or to a number")
    gid = _group(group, root) if group else user.gid
    if gid is None:
        raise ImageError(f"there is no group {group!r} {place}; use another name or a number in `user`")
    if max(user.uid, gid) > MAX_ID:
        raise ImageError(f"the user {text!r} has an id above {MAX_ID}")
    return user._replace(gid=gid)


def users_of(root: Path) -> list[User]:
    """Return the users of an image, in the order in which they were added."""
    rows = _rows(root, "/etc/passwd", columns=6)
    return [User(row[0], int(row[2]), int(row[3]), row[5] or "/") for row in rows if row[3].isdecimal()]


def _user(name: str, root: Path | None) -> User | None:
    if root is None:
        with suppress(KeyError):
            entry = pwd.getpwuid(int(name)) if name.isdecimal() else pwd.getpwnam(name)
            return User(entry.pw_name, entry.pw_uid, entry.pw_gid, entry.pw_dir)
    else:
        for user in users_of(root):
            if name in (user.name, str(user.uid)):
                return user
    if name == "root":
        return User(name, 0, 0, "/")
    return User(name, int(name), 0, "/") if name.isdecimal() else None


def _group(name: str, root: Path | None) -> int | None:
    if name.isdecimal():
        return int(name)
    if root is not None:
        return next((int(row[2]) for row in _rows(root, "/etc/group", columns=3) if row[0] == name), None)
    with suppress(KeyError):
        return grp.getgrnam(name).gr_gid
    return None


def _rows(root: Path, path: str, *, columns: int) -> list[list[str]]:
    with suppress(OSError), locate(root, path).open(errors="replace") as file:
        rows = [line.split(":") for line in file.read(MAX_METADATA_BYTES).splitlines()]
        return [row for row in rows if len(row) >= columns and row[2].isdecimal()]
    return []
