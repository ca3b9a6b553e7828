"""Lists the files that processes have open or mapped, from /proc (Linux). A process that cannot be read is left out."""

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

FIRST_OWN_DESCRIPTOR = 3
"""The lower ones are standard input, output and error."""

MAPS_FIELDS = 6


class Opened(NamedTuple):
    """A descriptor of a file."""

    pid: int
    path: str  # as the process sees it
    mode: int  # os.O_RDONLY, os.O_WRONLY or os.O_RDWR


def open_files(pids: Iterable[int]) -> Iterator[Opened]:
    for pid in pids:
        descriptors: list[str] = []
        with suppress(OSError):
            descriptors = os.listdir(f"/proc/{pid}/fd")
        for descriptor in descriptors:
            with suppress(OSError, ValueError):  # it may have been closed since
                path = os.readlink(f"/proc/{pid}/fd/{descriptor}")
                if path.startswith("/") and int(descriptor) >= FIRST_OWN_DESCRIPTOR:
                    _, _, _, flags, *_ = Path(f"/proc/{pid}/fdinfo/{descriptor}").read_bytes().split()
                    yield Opened(pid, path, int(flags, 8) & os.O_ACCMODE)


def shared_mappings(pids: Iterable[int]) -> dict[str, bool]:
    """Return each file that is mapped with ``MAP_SHARED``, and whether a mapping of it is writable."""
    found: dict[str, bool] = {}
    for pid in pids:
        with suppress(OSError):
            for line in Path(f"/proc/{pid}/maps").read_bytes().splitlines():
                fields = line.split(maxsplit=MAPS_FIELDS - 1)
                if len(fields) == MAPS_FIELDS and fields[1].endswith(b"s"):
                    path = os.fsdecode(fields[-1])
                    found[path] = found.get(path, False) or b"w" in fields[1]
    return found
