"""One opening of a log, or one reading of its files with their checksums, timed in a process of its own.

A node opens its log when its process starts: with fresh memory, and nothing else in it. In a process that has opened a
log before, or still holds data of other measurements, the same takes another time.

    python -m harness.bench.opening DIRECTORY open|read|keep

prints the seconds, and the number of entries found (0 unless the log was opened). ``keep`` reads like ``read``, but
keeps the content, as a node does with the entries after its last snapshot: the extra time is the cost of the memory.
"""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

from impl.runtime.checksum import crc32c
from impl.runtime.shutdown import ending_with_this_process
from impl.storage.disk import RealDisk
from impl.storage.identity import Identity
from impl.storage.wal import Wal

IDENTITY = Identity("bench", 1)


def segments(directory: Path) -> list[Path]:
    """The files of the log, oldest first."""
    return sorted(directory.glob("*.segment"))


def measured(directory: Path, what: str) -> tuple[float, int]:
    """Seconds and entries of one opening (``open``) or reading (``read``, ``keep``), in a new process."""
    command = [sys.executable, "-P", "-m", "harness.bench.opening", str(directory), what]
    done = subprocess.run(
        command,
        check=True,
        capture_output=True,
        text=True,
        preexec_fn=ending_with_this_process(),
    )
    said = done.stdout.split()
    return float(said[0]), int(said[1])


def main(directory: Path, what: str) -> None:
    entries = 0
    began = time.perf_counter()
    kept = []
    if what == "open":
        _, found = Wal.open(RealDisk(), directory, IDENTITY)
        entries = len(found.entries)
    else:
        for path in segments(directory):
            content = path.read_bytes()
            crc32c(content)
            if what == "keep":
                kept.append(content)
    print(time.perf_counter() - began, entries)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
