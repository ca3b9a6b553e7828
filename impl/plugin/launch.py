"""Executes a program that dies with its parent: ``python launch.py PARENT_ID PROGRAM ARGUMENT...``.

A program stuck in a loop would not notice that its node was killed, so on Linux the kernel is asked to kill it. The
kernel watches the *thread* that forked, which must stay alive. If ``exec`` fails, the error goes to standard output.
This is a separate script because a multithreaded node must not run Python between ``fork`` and ``exec``.
"""

import json
import os
import signal
import sys
lazy import ctypes

PR_SET_PDEATHSIG = 1  # from <sys/prctl.h>


def main(parent_id: int, command: list[str]) -> None:
    """Replace this process with ``command``. Never returns."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
        if os.getppid() != parent_id:
            sys.exit("error: the Telegraft node that started this program has exited")
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a request to reload may go to all processes of the service
    try:
        os.execvp(command[0], command)
    except OSError as error:
        print(json.dumps({"error": error.strerror}), flush=True)
        sys.exit(1)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
