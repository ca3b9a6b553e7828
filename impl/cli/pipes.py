"""Reads a failed command's pipes to their end, because SIGPIPE would kill the programs that write to them."""

import os
import re
import select
import stat
import sys
from collections.abc import Iterable
from contextlib import suppress
from time import monotonic

from telegraft.impl.runtime.output import print_error

READ_BYTES = 64 * 1024

NOTICE_AFTER_S = 1.0
NOTICE = "discarding the rest of the input, so that the program that writes it can finish; Ctrl-C ends both"

_INHERITED = re.compile(r"/(?:dev|proc/self)/fd/(\d{1,9})")  # as a shell passes <(command)


def drain(paths: Iterable[str]) -> None:
    """Discard the rest of those inputs that are inherited pipes, where ``-`` is standard input."""
    pipes = {pipe for pipe in map(_pipe_of, paths) if pipe is not None}
    notice_at_s: float | None = monotonic() + NOTICE_AFTER_S

    # The command has reported its result, which neither an error nor Ctrl-C may replace.
    with suppress(OSError, ValueError, KeyboardInterrupt):
        while pipes:
            readable, _, _ = select.select(pipes, [], [], NOTICE_AFTER_S)
            for pipe in readable:
                if not os.read(pipe, READ_BYTES):
                    pipes.remove(pipe)
            if pipes and notice_at_s is not None and monotonic() >= notice_at_s:
                print_error(NOTICE)
                notice_at_s = None


def _pipe_of(path: str) -> int | None:
    try:
        if found := _INHERITED.fullmatch(path):
            descriptor = int(found[1])
        elif path in ("-", "/dev/stdin") and sys.stdin is not None:
            descriptor = sys.stdin.fileno()
        else:
            return None
        mode = os.fstat(descriptor).st_mode
    except OSError, ValueError:
        return None
    return descriptor if stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode) else None  # some shells use sockets as pipes
