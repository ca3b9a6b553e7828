"""The system's limit on the files and connections that this process may have open at one time.

Each connection, log segment and database file takes a file descriptor. The system gives a process a *soft* limit, 1,024
on most Linux systems and 256 on macOS, which the process may raise by itself up to the *hard* limit. A process that has
reached the soft limit can neither accept a connection nor open a file.
"""

from __future__ import annotations

import contextlib
import sys

OWN_FILES = 128
"""File descriptors that a node needs besides those of its clients: two streams for each of 32 members, log segments,
snapshots, the database, the standard streams and the event loop."""


def open_file_limit(wanted: int = 0) -> int:
    """The number of descriptors that this process may have open, after raising the soft limit to ``wanted`` or, if the
    hard limit is lower, to the hard limit. A limit is never lowered; ``sys.maxsize`` stands for no limit."""
    if sys.platform == "win32":  # there is no such limit on sockets
        return sys.maxsize
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return sys.maxsize
    within = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    if within > soft:
        with contextlib.suppress(OSError, ValueError):  # macOS has a lower limit of its own for the whole system
            resource.setrlimit(resource.RLIMIT_NOFILE, (within, hard))
            return within
    return soft
