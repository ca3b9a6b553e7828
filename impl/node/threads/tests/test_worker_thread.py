"""Real threads run and report each call once, also if they cannot start at first, and leave nothing behind."""

import errno
import os
import threading
from unittest.mock import DEFAULT, Mock, patch

import pytest
import trio
import trio.testing
from structlog.testing import capture_logs
from trio._core._thread_cache import THREAD_CACHE

from telegraft.impl.node.threads import low_priority_thread, thread_start
from telegraft.impl.node.threads.disk_io import ThreadPool, run_detached
from telegraft.impl.node.threads.worker_thread import WorkerThread


async def test_a_worker_thread_passes_on_results_and_errors_and_ends_when_closed():
    thread = WorkerThread("arithmetic")
    assert await thread(divmod, 7, 2) == (3, 1)
    with pytest.raises(ZeroDivisionError):
        await thread(divmod, 7, 0)
    worker = await thread(threading.current_thread)
    assert worker is not threading.current_thread()
    assert (worker.name, worker.daemon) == ("arithmetic", True), "it keeps no process from ending"
    with trio.CancelScope() as scope:
        scope.cancel()
        done = []
        await thread(done.append, 1)
    assert done == [1]
    thread.close()
    worker.join()


async def test_a_thread_without_work_lets_its_caller_end_at_once(autojump_clock):
    thread = WorkerThread("idle", cancel_timeout_s=5.0)
    await thread(divmod, 7, 2)
    with trio.move_on_after(1.0):
        await thread.result()
    assert trio.current_time() == pytest.approx(1.0)
    thread.close()


async def test_call_after_a_canceled_one_gets_its_own_result():
    thread = WorkerThread("canceled")
    with trio.CancelScope() as scope:
        scope.cancel()
        await thread(int, "1")

    may_end = threading.Event()
    trio.lowlevel.current_trio_token().run_sync_soon(may_end.set)
    assert await thread(lambda: may_end.wait() and 2) == 2
    thread.close()


async def test_worker_that_lacks_pipes_and_threads_at_first_warns_once_and_leaks_nothing(monkeypatch):
    scarce = OSError(errno.EMFILE, "Too many open files")
    system = Mock(wraps=os)
    system.pipe.side_effect = [scarce, scarce, DEFAULT, DEFAULT]
    closers = []  # The worker of an earlier test may close its own pipe only now.
    system.close.side_effect = lambda _: closers.append(threading.current_thread()) or DEFAULT
    threads = Mock(wraps=threading)
    threads.Thread.side_effect = [Mock(start=Mock(side_effect=RuntimeError)), DEFAULT]
    monkeypatch.setattr("telegraft.impl.node.threads.worker_thread.os", system)
    monkeypatch.setattr("telegraft.impl.node.threads.worker_thread.threading", threads)
    monkeypatch.setattr(thread_start, "RETRY_S", 0)

    worker = WorkerThread("scarce")
    with capture_logs() as logged:
        thread = await worker(threading.current_thread)
    assert await worker(threading.current_thread) is thread
    assert [line["log_level"] for line in logged] == ["warning"]

    worker.close()
    thread.join(60)
    assert closers.count(threading.current_thread()) == 2  # both ends of the pipe whose thread did not start
    assert closers.count(thread) == 2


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
    monkeypatch.setattr(
        "telegraft.impl.node.threads.worker_thread.os", Mock(wraps=os, write=Mock(side_effect=MemoryError))
    )
    worker = WorkerThread("test", cancel_timeout_s=0)
    for _ in range(2):
        with trio.fail_after(10), pytest.raises(RuntimeError, match="'test' has failed") as raised:
            await worker(int)
        assert isinstance(raised.value.__cause__, MemoryError)
    worker.close()
