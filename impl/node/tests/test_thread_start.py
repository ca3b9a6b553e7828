"""Real threads that cannot start at first."""

import threading

import pytest
from trio._core._thread_cache import THREAD_CACHE

from impl.node import low_priority_thread, thread_start
from impl.node.disk_io import ThreadPool, run_detached
from impl.node.worker_thread import WorkerThread


@pytest.mark.parametrize("kind", ["pool", "detached", "low priority", "worker"])
async def test_call_runs_once_when_its_thread_can_start(kind, monkeypatch):
    failures = [True, False, True] if kind == "low priority" else [True, True]  # that one needs two threads
    start = threading.Thread.start

    def start_or_fail(thread):
        if failures and failures.pop():
            raise RuntimeError("can't start new thread")
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", start_or_fail)
    monkeypatch.setattr(thread_start, "RETRY_S", 0)
    low_priority_thread._thread.cache_clear()
    monkeypatch.setattr(THREAD_CACHE, "_idle_workers", {})
    worker = WorkerThread("test")
    runners = {"pool": ThreadPool(1), "detached": run_detached, "worker": worker}

    calls = []
    await runners.get(kind, low_priority_thread.run_at_low_priority)(calls.append, "call")
    worker.close()
    assert (calls, failures) == (["call"], [])


async def test_runtime_error_of_the_function_is_not_retried():
    with pytest.raises(RuntimeError, match="release unlocked lock"):
        await ThreadPool(1)(threading.Lock().release)
