"""Runs small programs on a traced disk."""

import os
import platform
import subprocess
import sys
import time
from contextlib import contextmanager
from functools import partial

from telegraft.harness.cluster.disk_control import DiskControl
from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.system_calls import seccomp
from telegraft.harness.cluster.tracer.tests.forked_tracers import ForkedDisk

COLUMN = seccomp.ARCHITECTURES[platform.machine()][0]

PATIENCE_S = 60

PRELUDE = f"""
import ctypes, errno, mmap, os, struct, time
libc = ctypes.CDLL(None, use_errno=True)
NUMBERS = { ({name: numbers[COLUMN] for name, numbers in seccomp.NUMBERS.items()}) }
PAGE = 4096

def raw(name, *arguments):  # as Go and static programs call the kernel
    return libc.syscall(NUMBERS[name], *(ctypes.c_long(one) if isinstance(one, int) else one for one in arguments))

def put(name, data, flags=0):
    file = os.open(name, os.O_CREAT | os.O_RDWR | flags)
    os.write(file, data)
    return file

def write_synced(file, data, offset):  # some builds of Python lack os.RWF_DSYNC, which is 2
    vector = struct.pack("PN", ctypes.cast(data, ctypes.c_void_p).value, len(data))
    assert raw("pwritev2", file, vector, 1, offset, 0, 2) == len(data)

def sync_directory(path="."):
    os.fsync(os.open(path, os.O_RDONLY))

def say(text):
    os.write(1, f"{{text}}\\n".encode())
"""


class Machine:
    """A node's directory, ``home``, on a traced disk."""

    def __init__(self, folder, **settings):
        self.home = folder / "a node\n"
        self.home.mkdir(parents=True)
        self.control = DiskControl(folder / "disk")
        self.disk = ForkedDisk(TracerSettings(self.home, self.control.path, **settings))

    @contextmanager
    def running(self, body):
        """Start a program that says ``ready`` at its end, and kill it after the block."""
        command = [sys.executable, "-I", "-S", "-c", f"{PRELUDE}\n{body}\nsay('ready')\ninput()"]
        start = partial(subprocess.Popen, command, cwd=self.home, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.disk.begin()
        with self.disk.spawn(lambda before_exec: start(preexec_fn=before_exec)) as program:
            try:
                yield program
            finally:
                program.kill()

    def run(self, body):
        with self.running(body) as program:
            assert program.stdout.readline() == b"ready\n"

    def lose(self, body):
        """Run a program to its end, cut the power, and return the number of pages and names lost so far."""
        self.run(body)
        self.disk.power_off()
        return self.disk.status.writes_lost

    def wait_until_held(self, syncs):
        wait_until(lambda: self.disk.query().held_syncs == syncs)

    def files(self):
        return {str(path.relative_to(self.home)): path.read_bytes() for path in self.home.rglob("*") if path.is_file()}

    def unjudged(self):
        """End the run, and return for each file that was not rolled back whether that could hide a loss."""
        self.disk.close()
        assert self.disk.status.problem == ""
        return {os.path.relpath(file.path, self.home): file.could_hide_loss for file in self.disk.unjudged}


def wait_until(condition):
    deadline_s = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.005)


def proceed(program):
    """Let a program return from ``input()``."""
    os.write(program.stdin.fileno(), b"\n")
