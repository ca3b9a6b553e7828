"""Tells runs of the same adapter file, such as the parallel seeds of a campaign, what the others are using (Linux).

A run claims a name with a shared lock on one byte of that file. That needs no file of its own and no right to write,
and the claims of a run end with it. Where the file cannot be locked, no other run is seen.
"""

import fcntl
import os
import struct
from contextlib import suppress
from hashlib import blake2b

FLOCK = struct.Struct("hhqqi4x")  # type, whence, start, length, PID

OFFSET_BYTES = 7


class OtherRuns:
    """``file`` is empty for a built-in adapter, whose nodes keep their data in the run's folder."""

    def __init__(self, file: str) -> None:
        self._descriptor: int | None = None
        with suppress(OSError):
            self._descriptor = os.open(file, os.O_RDONLY)

    def claim(self, name: str) -> bool:
        """Claim a name until ``close``, and return whether another run claims it too."""
        if self._descriptor is None:
            return False
        offset = int.from_bytes(blake2b(os.fsencode(name), digest_size=OFFSET_BYTES).digest())
        shared, exclusive = (FLOCK.pack(kind, os.SEEK_SET, offset, 1, 0) for kind in (fcntl.F_RDLCK, fcntl.F_WRLCK))
        try:
            fcntl.fcntl(self._descriptor, fcntl.F_OFD_SETLK, shared)
            other = fcntl.fcntl(self._descriptor, fcntl.F_OFD_GETLK, exclusive)  # what would stand in its way
        except OSError:
            return False
        return bool(FLOCK.unpack(other)[0] != fcntl.F_UNLCK)

    def close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
        self._descriptor = None
