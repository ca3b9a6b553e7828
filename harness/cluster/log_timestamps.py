"""Timestamps the nodes' logs, whatever their format, by recording when each log grows.

Each line of ``nodes/log-times.jsonl`` is ``[nanoseconds, {node: bytes, ...}]``, on the history's clock. A log line was
written no later than the first entry whose length is beyond the line's start. A length includes what the log has
omitted (``telegraft.harness.cluster.log_reading``).
"""

from bisect import bisect_right
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec
import trio

from telegraft.harness.cluster.log_reading import written_bytes

FILE = "log-times.jsonl"

POLL_S = 0.05
"""Polling interval, which bounds the timestamp error on an idle machine."""


@dataclass
class Growth:
    """The size of a log over time: ``sizes[i]`` bytes or lines at ``times[i]`` nanoseconds. Both lists ascend."""

    times: list[int] = field(default_factory=list)
    sizes: list[int] = field(default_factory=list)

    def size_at(self, time_ns: int) -> int:
        """Return the last size recorded at or before this time."""
        noted = bisect_right(self.times, time_ns)
        return self.sizes[noted - 1] if noted else 0

    def written_at(self, offset: int) -> int:
        """Return the time by which the byte at this offset had been written."""
        return self.times[min(bisect_right(self.sizes, offset), len(self.times) - 1)]

    def written_between(self, offset: int) -> tuple[int, int]:
        """Return the last recorded time at which this offset had not been written, and ``written_at``."""
        return self.times[max(bisect_right(self.sizes, offset) - 1, 0)], self.written_at(offset)


async def note(nodes: Mapping[int, Any], folder: Path, now_ns: Callable[[], int]) -> None:
    """Poll the size of each node's log, and append each increase to a file in ``folder``, until canceled."""
    sizes: dict[int, int] = {}
    with (folder / FILE).open("ab", buffering=0) as notes:
        while True:
            grown = {}
            for number, node in list(nodes.items()):
                with suppress(OSError):  # no log yet
                    size = written_bytes(node.log_path)
                    if size > sizes.get(number, 0):
                        grown[number] = size
            if grown:
                sizes |= grown
                notes.write(msgspec.json.encode([now_ns(), grown]) + b"\n")
            await trio.sleep(POLL_S)


def read(folder: Path) -> dict[int, Growth]:
    """Return the recorded size over time of each node's log, if any. Raise ``ValueError`` if the record is corrupt."""
    try:
        lines = (folder / FILE).read_bytes().splitlines()
    except FileNotFoundError:
        return {}
    found: dict[int, Growth] = {}
    for number, line in enumerate(lines, 1):
        try:
            time_ns, grown = msgspec.json.decode(line, type=tuple[int, dict[int, int]])
        except msgspec.MsgspecError as error:
            raise ValueError(f"{folder / FILE}, line {number}: {error}") from error
        for node, size in grown.items():
            growth = found.setdefault(node, Growth())
            growth.times.append(time_ns)
            growth.sizes.append(size)
    return found
