"""Real sockets, threads and child processes in a simulation are errors."""

import socket
import subprocess
import sys
import threading
from contextlib import suppress

import pytest
import trio

from telegraft.harness.simulation.runtime.guard import Escape, forbid_escapes


def open_socket():
    socket.socket().close()


def start_child():
    subprocess.run([sys.executable, "-P", "-S", "-c", ""], check=True)


@pytest.mark.long
@pytest.mark.parametrize(("create", "resource"), [(open_socket, "socket"), (start_child, "child process")])
def test_an_escape_names_its_caller_even_if_it_is_caught(create, resource):
    message = f"{__name__}, line {create.__code__.co_firstlineno + 1}, created a real {resource}"
    with pytest.raises(Escape, match=message), forbid_escapes(), suppress(Escape):
        create()
    create()
    with forbid_escapes(exempt=[__name__]):
        create()


async def test_a_thread_that_trio_would_reuse_is_an_escape():
    await trio.to_thread.run_sync(int)
    with pytest.raises(Escape, match=f"{__name__}.*thread"), forbid_escapes():
        await trio.to_thread.run_sync(int)
    assert await trio.to_thread.run_sync(int) == 0


def test_a_new_thread_is_named_at_the_end():
    thread = threading.Thread(target=int, name="resolver")
    with pytest.raises(Escape, match="thread resolver"), forbid_escapes():  # noqa: PT012
        thread.start()
        thread.join()


def test_other_threads_are_not_guarded():
    go, done = threading.Event(), []
    thread = threading.Thread(target=lambda: done.append((go.wait(), open_socket())))
    thread.start()
    with forbid_escapes():
        go.set()
        thread.join()
    assert done
