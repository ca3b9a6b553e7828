"""A dedicated thread reports each call once, and leaves nothing behind."""

import errno
import os
import threading
from unittest.mock import DEFAULT, Mock

import pytest
import trio
from structlog.testing import capture_logs

from impl.node import thread_start
from impl.node.worker_thread import WorkerThread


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
    threads = Mock(wraps=threading)
    threads.Thread.side_effect = [Mock(start=Mock(side_effect=RuntimeError)), DEFAULT]
    monkeypatch.setattr("impl.node.worker_thread.os", system)
    monkeypatch.setattr("impl.node.worker_thread.threading", threads)
    monkeypatch.setattr(thread_start, "RETRY_S", 0)

    worker = WorkerThread("scarce")
    with capture_logs() as logged:
        thread = await worker(threading.current_thread)
    assert await worker(threading.current_thread) is thread
    assert [line["log_level"] for line in logged] == ["warning"]

    worker.close()
    thread.join(60)
    assert system.close.call_count == 4  # both ends of two pipes
