"""Reads and raises the limit on this process's open file descriptors.

Each connection, log segment and database file takes one. A process may raise its *soft* limit (1,024 on most Linux
systems, 256 on macOS) up to the *hard* limit. At the soft limit it can neither accept a connection nor open a file.
"""

import contextlib
import sys
lazy import resource

RESERVED_FILES = 128
"""File descriptors that a node needs in addition to client connections: two streams for each of 32 members, log
segments, snapshots, the database, the standard streams and the event loop."""


def open_file_limit(wanted: int = 0) -> int:
    """Raise the soft limit on open files to ``wanted``, or to the hard limit if that is lower, and return the result.
    The limit is never lowered; ``sys.maxsize`` means unlimited."""
    if sys.platform == "win32":  # there is no such limit on sockets
        return sys.maxsize
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return sys.maxsize
    within = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    if within > soft:
        with contextlib.suppress(OSError, ValueError):  # macOS has a lower limit of its own for the whole system
            resource.setrlimit(resource.RLIMIT_NOFILE, (within, hard))
            return within
    return soft
