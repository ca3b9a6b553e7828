"""Starts a node once under a tracer that may kill it or fail one of its calls, and uses it if it becomes healthy.

The tracer watches until the reads have been answered, since a store may open its data only for its first request.
Such a start may exit, hang or refuse, so its symptoms prove nothing. Only its answers and its files count.
"""

import errno
from collections.abc import Collection
from functools import partial
from typing import Any, NamedTuple

import trio

from telegraft.harness.checks.nodes.disks import printable
from telegraft.harness.cluster.log_errors import LINES_SEARCHED
from telegraft.harness.cluster.tracer.messages import KILL, StartFault, StartTrace
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.harness.crash_images.recovery.start_nodes import Recovery, Symptom


class FaultyStart(NamedTuple):
    fault: StartFault | None
    trace: StartTrace
    image: int  # of the files that it has left
    was_healthy: bool
    history: bytes
    log: str
    complaint: Symptom | None = None  # of ``check``, if it is a wrong answer
    has_served: bool = False  # without any symptom
    has_wrong_answer: bool = False
    earlier_crash: str = ""  # the call before which the image was taken, unless it is that of the real kill
    is_transient: bool = False  # the next start had the right data, despite that answer

    @property
    def has_missed(self) -> bool:
        return self.fault is not None and not self.trace.hit

    @property
    def fault_name(self) -> str:
        """``kill``, or an error such as ``EIO``."""
        assert self.fault is not None
        return "kill" if self.fault.error == KILL else errno.errorcode[self.fault.error]

    def describe(self) -> str:
        assert self.fault is not None
        fault = "a kill before" if self.fault.error == KILL else f"{self.fault_name} in"
        return f"{fault} `{printable(self.trace.hit)}` during a start"


class FaultyStarter:
    def __init__(self, recovery: Recovery, disk: TracedDisk) -> None:
        self._recovery = recovery
        self._disk = disk
        self._tracer = disk.for_starts()

    async def start(
        self, fault: StartFault | None, keys: Collection[Any], slow_s: float, errors_s: float, *, lists_errors: bool
    ) -> FaultyStart:
        """Begin a new history on the files in the directory, and kill the node. Raises ``FaultUnsupported``.

        A healthy node may refuse reads while it loads its data, so it gets ``errors_s`` to answer them.
        """
        recovery = self._recovery
        node = recovery.node
        recovery.forget_calls()
        recovery.forget_logs()
        await trio.to_thread.run_sync(partial(self._tracer.watch_start, fault, lists_errors=lists_errors))

        end_watch = partial(trio.to_thread.run_sync, self._tracer.end_start)
        symptom = None
        node.traced_disk = self._tracer  # which also kills the processes that have left the node's group
        recovery.after_reads = end_watch
        try:
            was_healthy = await recovery.start(slow_s)
            if was_healthy:
                symptom = await recovery.attempt(keys, slow_s=slow_s, errors_s=0)
            if symptom and symptom.verb == "read its data" and symptom.is_certain and not recovery.has_exited:
                symptom = await recovery.attempt(keys, slow_s=slow_s, errors_s=errors_s)
            trace = await end_watch()
        finally:
            recovery.after_reads = trio.lowlevel.checkpoint
            await recovery.stop()
            node.traced_disk = None

        image = await trio.to_thread.run_sync(self._disk.take_directory)
        log = node.log_tail(LINES_SEARCHED)
        complaint = symptom if symptom and symptom.is_wrong_answer else None
        history = recovery.history.getvalue()
        return FaultyStart(
            fault, trace, image, was_healthy, history, log, complaint, has_served=was_healthy and not symptom
        )

    def close(self) -> None:
        self._tracer.close()
