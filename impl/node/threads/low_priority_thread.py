"""Runs long computations on a thread that yields the CPU to the node's other threads.

The thread is dedicated, because it cannot raise its priority again.
"""

import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from typing import Any, Final

import trio

from telegraft.impl.node.threads.thread_start import run_once_started

NICENESS: Final = 5
"""The nice increment of the thread. Next to a busy thread it gets a quarter of a core, so a login takes 0.25 s.
At 10 it would get a tenth."""


async def run_at_low_priority[T](function: Callable[..., T], /, *arguments: Any) -> T:
    """Call a function on the process's low-priority thread, and wait for it even if canceled."""
    return await run_once_started(_submit, function, *arguments)


async def _submit[T](function: Callable[[], T]) -> T:
    return await trio.to_thread.run_sync(lambda: _thread().submit(function).result())


@cache
def _thread() -> ThreadPoolExecutor:
    executor = ThreadPoolExecutor(1, "low priority")
    executor.submit(_lower_priority)  # if the thread cannot start, this raises, and nothing is cached
    return executor


def _lower_priority() -> None:
    """Lower the calling thread's priority. Linux only: elsewhere it would affect the entire process."""
    if sys.platform == "linux":
        thread = threading.get_native_id()
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, thread, os.getpriority(os.PRIO_PROCESS, thread) + NICENESS)
