"""Real threads that cannot start at first."""

import os
import threading
from unittest.mock import Mock, patch

import pytest
import trio
import trio.testing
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


async def test_canceled_wait_for_a_thread_outlasts_the_call_that_has_started_it(monkeypatch):
    monkeypatch.setattr(thread_start, "RETRY_S", 60)
    worker = WorkerThread("test")
    may_end = threading.Event()
    async with trio.open_nursery() as nursery:
        with patch.object(threading.Thread, "start", side_effect=RuntimeError("can't start new thread")):
            nursery.start_soon(worker.result)
            await trio.testing.wait_all_tasks_blocked()

        worker.begin(may_end.wait)
        nursery.cancel_scope.cancel()
        with trio.CancelScope(shield=True):
            await trio.testing.wait_all_tasks_blocked()
        is_waiting = bool(nursery.child_tasks)
        may_end.set()

    worker.close()
    assert is_waiting


async def test_worker_that_cannot_report_a_result_fails_this_call_and_later_ones(monkeypatch):
    monkeypatch.setattr("impl.node.worker_thread.os", Mock(wraps=os, write=Mock(side_effect=MemoryError)))
    worker = WorkerThread("test", cancel_timeout_s=0)
    for _ in range(2):
        with trio.fail_after(10), pytest.raises(RuntimeError, match="'test' has failed") as raised:
            await worker(int)
        assert isinstance(raised.value.__cause__, MemoryError)
    worker.close()
