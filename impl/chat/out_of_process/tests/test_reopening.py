"""The state-machine process keeps other programs out of a database that it has opened again."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

import pytest

from telegraft.impl.chat.commands import FindSession
from telegraft.impl.chat.out_of_process import protocol, server
from telegraft.impl.chat.store.database import Origin

OPEN = protocol.Open(protocol.VERSION, Origin(), "")
READ_USERS = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=0).execute('SELECT * FROM users')"


@pytest.mark.long
def test_scrubbed_database_is_locked_after_its_node_reconnects_during_a_large_query(tmp_path, monkeypatch):
    path = tmp_path / "chat.db"
    has_begun = Event()
    is_reopened = Event()

    def query_slowly(_state, _query):
        has_begun.set()
        is_reopened.wait(0.3)

    monkeypatch.setattr(server, "query_reader", query_slowly)
    process = server.StateMachineServer(path)
    process._execute(OPEN)
    assert process._execute(protocol.Scrub(10_000, 1000)).is_done

    with ThreadPoolExecutor(1) as thread:
        thread.submit(process._execute, protocol.RunLargeQuery(FindSession(1)))
        assert has_begun.wait(30)
        process._execute(protocol.Release())
        process._execute(OPEN)
        is_reopened.set()

    with closing(process.machine):
        other = subprocess.run([sys.executable, "-I", "-Sc", READ_USERS, path], capture_output=True, check=False)
    assert b"database is locked" in other.stderr
