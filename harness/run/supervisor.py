"""Ends a run in good order after an error, a signal or a full disk, so that its history is still checked."""

import errno
import math
import signal
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import trio

from telegraft.harness.cluster.fault_interface import FaultUnsupported, NodeFailed
from telegraft.harness.message import as_message
from telegraft.harness.saved_runs.run_folder import RunFolder, saving_evidence
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.remarks import Doubt
from telegraft.harness.workloads.adapter_error import describe_mistake, summarize
from telegraft.harness.workloads.recorded_calls import SetUpFailed
from telegraft.impl.runtime.output import leaf_exceptions
from telegraft.impl.runtime.processes.shutdown import termination_signals

SIGNAL_GRACE_S = 2.0
"""How long a user's command or method may go on after a signal, if it is part of a fault. It may be healing one."""


class NoNodeLeft(NodeFailed):
    """All nodes have exited. Its argument describes the exit of the first."""


EXPECTED_FAILURES: dict[type[Exception], Callable[..., Doubt]] = {
    NoNodeLeft: doubts.AllNodesExited,
    NodeFailed: doubts.NodeUnusable,
    FaultUnsupported: doubts.FaultNotSupported,
    SetUpFailed: doubts.SetUpIncomplete,
}
"""The errors that end a run without a traceback, and the doubt that each raises."""

NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class Supervisor:
    def __init__(self, folder: RunFolder) -> None:
        self.doubts: list[Doubt] = []
        """What has gone wrong with the run itself."""
        self.is_interrupted = False
        self._folder = folder
        self._step = trio.CancelScope()
        self._user_calls: set[trio.CancelScope] = set()

    @contextmanager
    def step(self) -> Iterator[None]:
        """End the block at a signal or a full disk. An error in it becomes a doubt."""
        try:
            with trio.CancelScope() as self._step:
                yield
        except BaseException as raised:  # also sys.exit() in an adapter, which must not set the exit code
            if any(isinstance(error, trio.Cancelled | KeyboardInterrupt) for error in leaf_exceptions(raised)):
                raise
            self.doubts += map(self._doubt_about, leaf_exceptions(raised))

    def stop_recording(self, error: OSError) -> None:
        """End the current step, because the run folder takes no more data."""
        self.doubts.append(self._not_recorded(error))
        self._step.cancel()

    def _not_recorded(self, error: OSError) -> Doubt:
        return doubts.NotRecorded(error=error.strerror or str(error))

    def _doubt_about(self, error: BaseException) -> Doubt:
        if isinstance(error.__cause__, FaultUnsupported):  # a node whose tracer cannot start
            return doubts.FaultNotSupported(detail=as_message(error))
        for expected, doubt in EXPECTED_FAILURES.items():
            if isinstance(error, expected):
                return doubt(detail=as_message(error))
        if isinstance(error, OSError) and error.errno in NO_ROOM:
            return self._not_recorded(error)

        # It is a bug in the harness or the adapter.
        path = self._folder.error
        with saving_evidence(path), path.open("a", errors="backslashreplace") as file:
            file.writelines(traceback.format_exception(error))
        if mistake := describe_mistake(error):
            return doubts.AdapterMistake(detail=mistake)
        return doubts.HarnessFailed(error=summarize(error), file=path.name)

    async def handle_signals(self, on_signal: Callable[[int], None]) -> None:
        """End the current step at each SIGINT, SIGTERM or SIGHUP, after calling ``on_signal``."""
        with trio.open_signal_receiver(signal.SIGINT, *termination_signals()) as signals:
            async for number in signals:
                on_signal(number)
                self.is_interrupted = True
                self._step.cancel()
                for call in self._user_calls:
                    call.deadline = min(call.deadline, trio.current_time() + SIGNAL_GRACE_S)

    @contextmanager
    def ending_after_signal(self) -> Iterator[trio.CancelScope]:
        """Cancel the block soon after a signal, even if a fault shields it from the end of the step."""
        with trio.move_on_after(SIGNAL_GRACE_S if self.is_interrupted else math.inf) as call:
            self._user_calls.add(call)
            try:
                yield call
            finally:
                self._user_calls.remove(call)
