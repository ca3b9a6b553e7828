"""Looks up a path as a traced thread would, which may have another root than the tracer.

Below ``/proc/PID/root``, the kernel would resolve absolute links and ``/proc/self`` for the tracer. ``RESOLVE_IN_ROOT``
does not help, as it can neither start at a working directory nor follow the links in ``/proc/PID/fd``.
"""

import errno
import os
import stat

from telegraft.harness.cluster.tracer.files.file_tree import file_system_type
from telegraft.harness.cluster.tracer.files.open_file import PROC_FILE_SYSTEM, OpenFile

MAX_LINKS = 40  # as in Linux


def open_as(thread: int, start: str, path: str) -> OpenFile:
    """Open a path that is absolute, or relative to ``start``, a link in ``/proc/PID``. Raises ``OSError``."""
    root = f"/proc/{thread}/root"
    found = root if path.startswith("/") else start  # it has no links but those of /proc
    pending = path.split("/")[::-1]
    links = 0
    while pending:
        name = pending.pop()
        if name in ("", ".") or (name == ".." and os.path.samefile(found, root)):
            continue

        child = f"{found}/{name}"
        if not stat.S_ISLNK(os.lstat(child).st_mode):
            found = child
        elif file_system_type(found) == PROC_FILE_SYSTEM:
            found = f"/proc/{thread}" if name in ("self", "thread-self") else child
        else:
            target = os.readlink(child)
            pending += target.split("/")[::-1]
            links += 1
            if target.startswith("/"):
                found = root
        if links > MAX_LINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
    return OpenFile(found)
