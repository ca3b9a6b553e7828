"""Counts function calls and system calls, a cost measure that does not depend on machine load."""

import sys
from collections import Counter
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from telegraft import impl

SOURCES = str(Path(impl.__file__).parent)
STATE_MACHINE = str(Path(SOURCES, "chat"))
CHAT_NODE = str(Path(STATE_MACHINE, "node"))


@contextmanager
def counted_calls(*, state_machine=False):
    """Calls of functions of ``impl``, by file: those of the state machine, or all others. Libraries do not count: some
    are called whenever Python collects garbage."""
    calls = Counter()

    def count(frame, event, _):
        file = frame.f_code.co_filename
        is_state_machine = file.startswith(STATE_MACHINE) and not file.startswith(CHAT_NODE)
        if event == "call" and file.startswith(SOURCES) and is_state_machine == state_machine:
            calls[file.removeprefix(SOURCES)] += 1

    sys.setprofile(count)
    try:
        yield calls
    finally:
        sys.setprofile(None)


needs_counts = pytest.mark.skipif(not Path("/proc/self/io").exists(), reason="this system counts no reads and writes")


class SystemCalls(NamedTuple):
    reads: int
    writes: int


def system_calls(process):
    """The reads and writes of files and sockets so far, by a process: its id, or a name for it in /proc."""
    counts = dict(line.split(": ") for line in Path("/proc", str(process), "io").read_text().splitlines())
    return SystemCalls(int(counts["syscr"]), int(counts["syscw"]))
