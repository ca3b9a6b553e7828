"""A pass removes every copy of a deleted row from the open database's files, and changes nothing else."""

import errno
import re
import shutil
import sqlite3
import struct
import subprocess
import sys
from contextlib import closing
from itertools import count
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from telegraft.impl.chat.commands import CreateChat, CreateUser, DeleteChat, Send, SendAbout
from telegraft.impl.chat.search_index import SearchIndex
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import scrubber
from telegraft.impl.chat.store.database import derived_data_problems
from telegraft.impl.chat.store.scrubber import stale_ranges
from telegraft.impl.chat.tests.logs import entries_of, stamp
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.disk import RealFile
from telegraft.impl.storage.errors import StorageFailed

pytestmark = pytest.mark.long

ANN = stamp(1000)
NOW_MS = 10_000
PERIOD_MS = 1000


class Chats:
    """A database whose chats share their pages. Each text repeats the id of its chat."""

    def __init__(self, path, seed=10):
        self.path = path
        self.random = Random(seed)
        self.numbers = count()
        self.open()
        self.apply([CreateUser("t", "ann", ANN)])
        self.kept = [self.create() for _ in range(8)]

    def open(self):
        self.machine = ChatStateMachine.open(self.path)
        self.machine.set_limits(Limits(scrub_step_pages=20, checkpoint_bytes=1))

    def apply(self, commands):
        return self.machine.apply(entries_of(commands, after=self.machine.applied_index))

    def create(self):
        return self.apply([CreateChat(ANN, f"t{next(self.numbers)}", "tea")])[0].chat_id

    def send(self, messages):
        sends = []
        for chat_id in self.random.choices(self.kept, k=messages):
            (length,) = self.random.choices((1, 2, 30, 300), (50, 30, 19, 1))  # the last needs an overflow page
            sends.append(Send(ANN, chat_id, f"t{next(self.numbers)}", f"zq{chat_id}qz " * length))
        self.apply(sends)

    def delete(self):
        """Replace the oldest chat with an empty one."""
        self.apply([DeleteChat(ANN, self.kept.pop(0))])
        self.kept.append(self.create())

    def remains(self, *suffixes):
        """Return the deleted chats that have a text in the files."""
        content = b"".join(Path(f"{self.path}{suffix}").read_bytes() for suffix in suffixes or ("", "-wal"))
        return {int(number) for number in re.findall(rb"zq(\d+)qz", content)} - set(self.kept)

    def step(self, now_ms=NOW_MS):
        return self.machine.scrub(now_ms, PERIOD_MS)

    def scrub(self):
        assert any(self.step() for _ in range(50))

    def stale_pages(self):
        file = self.path.read_bytes()
        return [offset for offset in range(0, len(file), 4096) if stale_ranges(file[offset : offset + 4096])]


@pytest.fixture
def chat(tmp_path):
    """A database in which SQLite has left a deleted text."""
    chat = Chats(tmp_path / "chat.db")
    for number in range(200):
        if number % 7 == 0:
            chat.send(400)
        chat.delete()
        if chat.remains(""):
            break
    assert chat.remains("")
    yield chat
    chat.machine.close()


def test_pass_removes_deleted_texts_and_keeps_the_state(chat):
    digest = chat.machine.digest()
    chat.scrub()
    assert chat.remains() == set()
    assert chat.machine.digest() == digest
    assert derived_data_problems(chat.machine.database.conn) == []


def test_cached_pages_do_not_bring_deleted_texts_back(chat):
    erased = chat.remains()
    chat.scrub()
    with chat.machine.database.conn as connection:
        connection.execute("UPDATE messages SET author = author + 1")  # writes every page, and moves no row
    assert not chat.remains() & erased


def test_pages_that_change_during_a_pass_are_cleared_again(chat):
    chat.send(600)
    while not chat.step():
        chat.send(50)
        chat.delete()
        chat.machine.checkpoint()
        chat.send(1)  # after a checkpoint, this would overwrite the -wal file
    assert chat.stale_pages() == []
    assert chat.remains() == set()


def test_reader_delays_the_pass_and_keeps_its_view(chat):
    select = "SELECT * FROM messages"
    assert not chat.step()
    with closing(chat.machine.open_reader()) as reader:
        rows = chat.machine.database.conn.execute(select).fetchall()
        chat.delete()
        before = chat.path.read_bytes()
        assert not chat.step()
        assert chat.path.read_bytes() == before
        assert reader.execute(select).fetchall() == rows
    chat.scrub()
    assert chat.remains() == set()


def test_wal_stays_small_while_readers_keep_a_pass_from_advancing(chat, monkeypatch):
    monkeypatch.setattr(scrubber, "MAX_WAIT_MS", 1)
    assert not chat.step()
    for _ in range(40):
        chat.send(1)
        with closing(chat.machine.open_reader()):
            assert not chat.step()
    assert chat.machine.statistics().wal_bytes < 40 * 4096
    chat.scrub()
    assert chat.stale_pages() == []


def test_count_of_syncs_from_the_first_release_is_not_taken_for_a_recent_pass(chat):
    chat.machine.database.conn.executescript("UPDATE origin SET syncs = 1000000")
    day_ms = 86_400_000
    assert not chat.machine.scrub(365 * day_ms, 12 * day_ms)


def test_crash_in_the_middle_of_any_write_keeps_the_state(chat, tmp_path, monkeypatch):
    write = RealFile.write
    copies = []

    def tear(file, offset, data):
        write(file, offset, data[: len(data) // 2])
        copies.append(shutil.copy(chat.path, tmp_path / f"copy-{len(copies)}"))
        write(file, offset, data)

    digest = chat.machine.digest()
    monkeypatch.setattr(RealFile, "write", tear)
    chat.scrub()
    assert copies
    for copy in copies:
        with closing(ChatStateMachine.open(copy)) as restarted:
            assert restarted.digest() == digest


def test_full_disk_ends_the_pass_and_checkpoints_resume(chat, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(RealFile, "write", Mock(side_effect=OSError(errno.ENOSPC, "full")))
        with pytest.raises(OSError, match="full"):
            chat.scrub()
    chat.apply([Send(ANN, chat.kept[0], "x", "xylophone")])
    assert b"xylophone" in chat.path.read_bytes()
    chat.scrub()
    assert chat.remains() == set()


def test_failed_sync_is_fatal(chat, monkeypatch):
    monkeypatch.setattr(RealFile, "sync", Mock(side_effect=OSError(errno.EIO, "broken")))
    with pytest.raises(StorageFailed):
        chat.step()


def test_restart_neither_repeats_nor_delays_a_pass(chat):
    chat.scrub()
    for elapsed_ms, is_due in ((0, False), (PERIOD_MS, False), (PERIOD_MS + 1, True), (-1, True)):
        chat.machine.close()
        chat.open()
        assert chat.step(NOW_MS + elapsed_ms) != is_due


def test_database_stays_locked_after_a_pass(tmp_path):
    chat = Chats(tmp_path / "chat.db")
    with closing(chat.machine):
        chat.scrub()
        program = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=0).execute('SELECT * FROM users')"
        other = subprocess.run([sys.executable, "-I", "-Sc", program, chat.path], capture_output=True, check=False)
    assert b"database is locked" in other.stderr


def test_file_whose_pages_are_ambiguous_is_not_written(chat, monkeypatch):
    monkeypatch.setattr(RealFile, "write", Mock(side_effect=AssertionError))
    chat.machine.database.conn.executescript("PRAGMA auto_vacuum = FULL; VACUUM")
    with pytest.raises(sqlite3.OperationalError, match="auto_vacuum"):
        chat.step()
    monkeypatch.setattr(scrubber, "MAX_PAGES", 10)
    with pytest.raises(sqlite3.OperationalError, match="too many pages"):
        chat.step()


def test_replaced_search_index_has_no_bytes_of_a_deleted_word(chat, tmp_path):
    def is_in_files(index, expired_ms):
        with closing(chat.machine.open_reader()) as state:
            index.step(state, None, expired_ms)
        return any(b"ylophone" in file.read_bytes() for file in tmp_path.glob("chat.db-search*"))

    (posted,) = chat.apply([Send(ANN, chat.kept[0], "x", "xylophone")])
    with closing(SearchIndex(chat.path)) as index:
        assert is_in_files(index, 0)
        chat.apply([SendAbout(ANN, chat.kept[0], "y", "delete", posted.seq, "")])
        assert not is_in_files(index, NOW_MS)


def leaf(*, kind=13, freeblock=300, cells=2, content_start=200, following=0, size=100):
    """Return a page without zeros that has cells at 200 and 400, and a freeblock between them."""
    page = bytearray(b"x" * 512)
    struct.pack_into(">BHHHBHH", page, 0, kind, freeblock, cells, content_start, 0, 200, 400)
    struct.pack_into(">HH", page, 300, following, size)
    return bytes(page)


def test_gap_and_freeblocks_are_stale_except_for_their_headers():
    assert stale_ranges(leaf()) == [range(12, 200), range(304, 400)]


@pytest.mark.parametrize(
    ("field", "values"),
    [
        ("kind", (0, 1, ord("S"))),
        ("cells", (97, 65535)),
        ("content_start", (0, 11, 201, 513)),
        ("freeblock", (199, 509)),
        ("following", (300, 399)),
        ("size", (3, 101, 213)),
    ],
)
def test_other_and_damaged_pages_have_nothing_stale(field, values):
    for value in values:
        assert stale_ranges(leaf(**{field: value})) == []
