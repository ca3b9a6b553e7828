"""SIGTERM ends a command as Ctrl-C does, wherever it runs."""

import os
import signal
import subprocess
import sys

import pytest
import trio

from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt


@pytest.fixture(params=[signal.default_int_handler, signal.SIG_IGN], ids=["terminal", "background"])
def ctrl_c(request):
    before = signal.signal(signal.SIGINT, request.param)
    yield request.param
    signal.signal(signal.SIGINT, before)


def test_tasks_end_in_order_at_sigterm(ctrl_c):
    ended = []

    async def work():
        try:
            os.kill(os.getpid(), signal.SIGTERM)
            await trio.sleep_forever()
        finally:
            ended.append("in order")

    before = signal.getsignal(signal.SIGTERM)
    with pytest.raises(KeyboardInterrupt), sigterm_as_interrupt():
        trio.run(work)
    assert ended == ["in order"]
    assert signal.getsignal(signal.SIGTERM) == before
    assert signal.getsignal(signal.SIGINT) == ctrl_c


IGNORING = """
import os, signal
from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt

signal.signal(signal.SIGINT, signal.SIG_IGN)
with sigterm_as_interrupt():
    os.kill(os.getpid(), signal.SIGINT)
assert signal.getsignal(signal.SIGINT) is signal.SIG_IGN
assert signal.SIGINT not in signal.pthread_sigmask(signal.SIG_BLOCK, ())
print("goes on")
"""


@pytest.mark.long
def test_an_ignored_sigint_stays_ignored():
    """In a process of its own: threads that were there before, such as those of a test run, would take the signal."""
    done = subprocess.run([sys.executable, "-P", "-c", IGNORING], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "goes on\n", "")
