"""Runs a program as a child subreaper, and kills its orphans when it exits: ``python subreaper.py PROGRAM ARGS...``

Patroni daemonizes PostgreSQL, which would reparent it to init. The harness could then neither kill it with its node nor
attribute its connections.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36


def main(command: list[str]) -> int:
    """Run the program, then kill and wait for its orphans. Return its exit code, or 1 if it had 0 or was killed."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)
    program = os.spawnvp(os.P_NOWAIT, command[0], command)
    status = 0
    while True:
        try:
            ended, how = os.wait()
        except ChildProcessError:
            return status
        if ended == program:
            status = max(os.waitstatus_to_exitcode(how), 0) or 1  # it is not supposed to end
        if status:
            for orphan in Path(f"/proc/self/task/{os.getpid()}/children").read_text().split():
                os.kill(int(orphan), signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
