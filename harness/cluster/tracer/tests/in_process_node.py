"""Shows the system calls of the test's own process to a ``NodeTracer``, which is far faster than tracing a program."""

import ctypes
import os
import threading
from contextlib import ExitStack

from telegraft.harness.cluster.tracer import tracer_main
from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.system_calls.aimed_calls import SYNCS
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call, Return
from telegraft.harness.cluster.tracer.system_calls.seccomp import ALL_NUMBERS, ALLOW, TRACE, ByFlags
from telegraft.harness.cluster.tracer.tests.traced_programs import COLUMN

LIBC = ctypes.CDLL(None, use_errno=True)
LIBC.syscall.restype = ctypes.c_long

HERE = -100
"""AT_FDCWD"""


class Stops:
    """Stands in for ptrace, and notes what the tracer does to the call at which it has stopped."""

    error = 0
    is_killed = stops_at_return = False

    def resume(self, thread, *, until_return=False):
        self.stops_at_return = until_return

    def refuse(self, thread, number):
        self.error = number

    def kill_all(self):
        self.is_killed = True

    def is_stopped(self, thread):
        return True

    def interrupt(self, spared): ...


class InProcessNode(ExitStack):
    """``rules`` is its filter. Its ``threads`` only wait, and lend their ids to the calls."""

    def __init__(self, home, threads=1, **settings):
        super().__init__()
        self.rules = {}
        self.tracer = tracer_main.NodeTracer(TracerSettings(home, home.parent / "control", **settings))
        self.stops = self.tracer._tracer = Stops()
        self.callback(self._close_watches)

        is_over = threading.Event()
        waiting = [threading.Thread(target=is_over.wait) for _ in range(threads)]
        for thread in waiting:
            thread.start()
            self.callback(thread.join)
        self.callback(is_over.set)
        self.threads = [thread.native_id for thread in waiting]
        self.thread = self.threads[0]

    def _close_watches(self):
        tracer = self.tracer
        if images := tracer._images:
            images._reads.close()
            images._watcher.close()
        if tracer._outside:
            tracer._outside.close()
        tracer._close_power()

    def ask(self, request):
        status = self.tracer._handle_request(request)
        assert status.problem == ""
        return status

    def call(self, name, *arguments):
        """Return the result, a negative error number, or None if the node is killed. No sync reaches the real disk."""
        buffers = [ctypes.create_string_buffer(one) if isinstance(one, bytes) else one for one in arguments]
        words = [one % 2**64 if isinstance(one, int) else ctypes.addressof(one) for one in buffers]
        words += [0] * (6 - len(words))
        stops = self.stops
        stops.error = 0
        stops.is_killed = stops.stops_at_return = False

        action = self.rules.get(name, ALLOW)
        if isinstance(action, ByFlags):
            action = action.if_set if words[action.argument] & action.mask else action.if_clear
        if action == TRACE:
            self.tracer._handle_event(Call(name, self.thread, tuple(words)))
        if stops.is_killed or stops.error:
            return None if stops.is_killed else -stops.error

        result = 0 if name in SYNCS else LIBC.syscall(ALL_NUMBERS[name][COLUMN], *map(ctypes.c_ulong, words))
        if result == -1:
            result = -ctypes.get_errno()
        if stops.stops_at_return:
            self.tracer._handle_event(Return(self.thread, result))
            self.tracer._release_syncs()
        return result

    def open(self, path, flags):
        """Open a file until the end, which also keeps its inode from being used again."""
        descriptor = self.call("openat", HERE, bytes(path), flags, 0o644)
        assert descriptor >= 0, os.strerror(-descriptor)
        self.callback(os.close, descriptor)
        return descriptor
