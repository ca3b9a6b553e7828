"""Accepts connections without letting an error of ``accept`` end the process.

The error may belong to the one connection that was waiting, or the process may be short of descriptors for a while.
Which error numbers mean what differs between systems, so all of them are retried.
"""

import errno
from collections.abc import Awaitable, Callable

import structlog
import trio

OUT_OF_RESOURCES = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
"""Errors of accept() when the process, or the machine, has no descriptor or no memory left for a connection."""

ACCEPT_RETRY_S = 0.1
"""The delay before retrying accept()."""


log = structlog.get_logger()


async def accept[AnyStream: trio.abc.Stream](
    listener: trio.abc.Listener[AnyStream], port: str, make_room: Callable[[], Awaitable[None]] | None = None
) -> AnyStream:
    """Return the next connection, and log the first error before it. ``port`` names the listener in the log.
    ``make_room`` is called when resources have run out."""
    has_failed = False
    while True:
        try:
            return await listener.accept()
        except OSError as error:
            if not has_failed:
                log.warning("cannot accept a connection, retrying", port=port, reason=error.strerror)
            has_failed = True
            if make_room is not None and error.errno in OUT_OF_RESOURCES:
                await make_room()
        await trio.sleep(ACCEPT_RETRY_S)
