"""Becomes another program, which the kernel ends together with the process that has started it.

``python launch.py PARENT_ID PROGRAM ARGUMENT...``. A program in an endless loop does not notice that its node has been
killed, so on Linux the kernel is asked to kill it. It takes the *thread* that forked for the parent: that one has to
last. If the program cannot be run, one line on standard output says why.

A file to be run, and not to be imported: a node must not run Python between ``fork`` and ``exec``, because it has
threads.
"""

import json
import os
import signal
import sys

PR_SET_PDEATHSIG = 1  # from <sys/prctl.h>


def main(parent_id: int, command: list[str]) -> None:
    """Does not return."""
    if sys.platform == "linux":
        import ctypes

        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
        if os.getppid() != parent_id:
            sys.exit("the process that started this one has ended")
    try:
        os.execvp(command[0], command)
    except OSError as error:
        print(json.dumps({"error": error.strerror}), flush=True)
        sys.exit(1)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
