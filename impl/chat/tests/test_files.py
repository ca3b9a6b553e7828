"""What the specification of files cannot see: the purge, damage, versions and costs."""

import sqlite3
from contextlib import closing
from dataclasses import replace
from itertools import count

import pytest

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import CHUNK_BYTES, File, Page
from telegraft.impl.chat.search_index import SearchIndex, SearchQuery
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import files
from telegraft.impl.chat.store.database import IN_MEMORY, derived_data_problems, is_corruption, read_pragma
from telegraft.impl.chat.store.snapshots import decode_header, read_blocks
from telegraft.impl.chat.tests.erased_words import marker, markers_in_live_files
from telegraft.impl.chat.tests.logs import entries_of, exported
from telegraft.impl.runtime.byte_limit import STEP_BYTES
from telegraft.impl.runtime.formats import CHAT_VERSIONS
from telegraft.impl.runtime.limits import Limits

ANN = 1
BOB = 2
TEA = 3

LIMITS = Limits(purge_step_chunks=2)


class Chat:
    """A state machine in which Ann and Bob share a chat. It does not commit by itself."""

    def __init__(self, path):
        self._numbers = count()
        self.open(path)
        self.write(commands.CreateUser("t", "ann"))
        self.write(commands.CreateUser("t", "bob"))
        self.write(commands.CreateChat(ANN, "t", "tea"))
        self.write(commands.Join(BOB, TEA, "t"))

    def open(self, path):
        self.machine = ChatStateMachine.open(path)
        self.machine.checks_invariants = True
        self.machine.set_limits(LIMITS)

    def close(self):
        self.machine.close()

    @property
    def connection(self):
        return self.machine.database.conn

    def stored_chunks(self):
        return self.connection.execute("SELECT count(*) FROM file_chunks").fetchone()[0]

    def unique(self):
        return f"t{next(self._numbers)}"

    def write(self, command):
        (reply,) = self.machine.apply(entries_of([command], self.machine.applied_index), commit=False)
        assert not isinstance(reply, commands.Rejected)
        return reply

    def upload(self, data=b"tea", name="tea.txt"):
        file_id = self.write(commands.BeginUpload(ANN, TEA, self.unique(), name, len(data), ID_MAX)).file_id
        for number, offset in enumerate(range(0, len(data), CHUNK_BYTES)):
            self.write(commands.PutChunk(ANN, TEA, file_id, number, data[offset : offset + CHUNK_BYTES]))
        return File(file_id, name, len(data))

    def send(self, *uploads, text=""):
        return self.write(commands.SendFiles(ANN, TEA, self.unique(), text, tuple(file.file_id for file in uploads)))

    def delete(self, posted):
        self.write(commands.SendAbout(ANN, TEA, self.unique(), "delete", posted.seq, ""))

    def leave_chunks(self, chunks):
        self.delete(self.send(self.upload(bytes(chunks * CHUNK_BYTES))))

    def read(self, file):
        return self.machine.query(commands.ReadChunk(BOB, TEA, file.file_id, 0))


@pytest.fixture
def chat():
    with closing(Chat(IN_MEMORY)) as chat:
        yield chat


@pytest.fixture
def on_disk(tmp_path):
    with closing(Chat(tmp_path / "chat.db")) as chat:
        yield chat


def test_message_has_its_files_in_the_senders_order_wherever_it_appears(chat):
    machine = chat.machine
    machine.changes.is_enabled = True
    attached = (chat.upload(b"", "empty"), chat.upload())[::-1]
    posted = chat.send(*attached, text="for @bob")
    chat.write(commands.Send(ANN, TEA, "plain", "nothing for @bob"))

    pages = [
        machine.query(commands.ReadMessages(BOB, TEA, 0, 10)).items,
        machine.query(commands.ReadAround(BOB, TEA, posted.seq, 10)).items,
        machine.query(commands.ReadTimeline(BOB, TEA, "after", 0, 10)).items,
    ]
    with closing(SearchIndex(None)) as index, closing(machine.open_reader()) as state:
        found, _ = index.step(state, SearchQuery(BOB, frozenset(["for"]), ID_MAX, 10))
    for results in (
        [event for change in machine.changes.take() for event in change.events],
        machine.query(commands.CatchUp(BOB, 0, 10)).events,
        machine.query(commands.ListMentions(BOB, ID_MAX, 10)).items,
        machine.query(commands.ListOwnTexts(ANN, Page(0, 10))).items,
        found.items,
    ):
        pages.append([result.message for result in results])

    for page in pages:
        assert {message.seq: message.files for message in page if message.files} == {posted.seq: attached}


@pytest.mark.long
def test_names_of_files_count_toward_the_limits_on_a_catch_up_and_on_the_cache(chat):
    chat.machine.checks_invariants = False
    name = "n" * 255
    messages = STEP_BYTES // (commands.MAX_FILES * len(name)) + 2
    for _ in range(messages):
        chat.send(*[chat.upload(b"", name) for _ in range(commands.MAX_FILES)], text="short")

    missed = chat.machine.query(commands.CatchUp(BOB, 0, 1000))
    assert 1 < len(missed.events) < messages
    assert missed.position == missed.events[-1].message.message_id
    chat.machine.query(commands.ReadMessages(BOB, TEA, 0, 1000))
    assert chat.machine.cache.statistics().page_characters > STEP_BYTES


def test_plain_send_never_touches_the_tables_of_files_and_a_page_does_so_once(chat):
    chat.send(chat.upload())
    statements = []
    chat.connection.set_trace_callback(statements.append)
    for _ in range(20):
        chat.write(commands.Send(ANN, TEA, chat.unique(), "tea"))
    chat.machine.commit()
    assert not any("file" in statement for statement in statements)

    chat.machine.query(commands.ReadMessages(BOB, TEA, 0, 100))
    assert sum("file" in statement for statement in statements) == 1


def test_commit_is_due_before_uncommitted_chunks_take_much_memory(chat):
    chat.machine.commit()
    chat.upload(bytes(CHUNK_BYTES))
    chunks_per_commit = LIMITS.commit_entries / chat.machine.uncommitted
    assert chunks_per_commit * CHUNK_BYTES <= 16 * 1024 * 1024


# --- the purge --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kept", [None, b"", b"tea"])
def test_purge_takes_bounded_steps_and_changes_no_snapshot_or_digest(chat, kept):
    if kept is not None:
        chat.upload(kept)
    chat.leave_chunks(5)
    before = (exported(chat.machine), chat.machine.digest())

    for remaining in (3, 1, 0):
        assert chat.machine.needs_purge
        assert chat.machine.purge_files() == (remaining == 0)
        assert chat.stored_chunks() == remaining + bool(kept)
        assert (exported(chat.machine), chat.machine.digest()) == before


def test_database_does_not_grow_while_files_replace_deleted_ones(chat):
    for _ in range(4):
        chat.leave_chunks(3)
    assert chat.stored_chunks() == 3


def test_purge_continues_after_a_restart(on_disk):
    on_disk.leave_chunks(3)
    assert not on_disk.machine.purge_files()
    on_disk.close()

    on_disk.open(on_disk.machine.path)
    assert on_disk.machine.needs_purge
    assert on_disk.machine.purge_files()
    assert on_disk.stored_chunks() == 0


def test_restored_state_has_no_deleted_chunks_and_purges_later_ones(chat):
    posted = chat.send(chat.upload(b"tea"))
    chat.leave_chunks(3)
    chat.machine.rebuild(exported(chat.machine))
    statistics = chat.machine.statistics()
    assert (statistics.files, statistics.file_bytes, chat.stored_chunks()) == (1, 3, 1)

    chat.delete(posted)
    assert chat.machine.needs_purge
    assert chat.machine.purge_files()
    assert (chat.machine.statistics().files, chat.stored_chunks()) == (0, 0)


def test_purge_does_not_make_an_open_snapshot_fail(on_disk):
    machine = on_disk.machine
    machine.set_limits(replace(LIMITS, checkpoint_bytes=CHUNK_BYTES, snapshot_wal_bytes=0))
    machine.free_bytes = lambda _: 4 * CHUNK_BYTES
    on_disk.leave_chunks(12)
    machine.purge_files()

    with machine.open_snapshot() as snapshot:
        for _ in range(5):
            machine.purge_files()
        assert snapshot.is_open
    assert any(machine.purge_files() for _ in range(5))


def test_scrub_leaves_neither_the_name_nor_the_bytes_of_an_unpurged_file(on_disk):
    on_disk.upload(marker("kept").encode())
    posted = on_disk.send(on_disk.upload(marker("bytes").encode().ljust(CHUNK_BYTES) * 5, marker("name")))
    on_disk.machine.commit()
    on_disk.delete(posted)

    assert any(on_disk.machine.scrub(now_ms=10, period_ms=1) for _ in range(10))
    assert markers_in_live_files(on_disk.machine.path) == {marker("kept")}


# --- damage -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE file_chunks SET data = x'000000'",
        "UPDATE file_chunks SET (crc32c, data) = (SELECT crc32c, data FROM file_chunks ORDER BY file_id DESC)",
        "DELETE FROM file_chunks",
    ],
)
def test_damaged_chunk_counts_as_corruption_and_decides_no_reply(chat, damage):
    file = chat.upload(b"tea")
    chat.send(file, chat.upload(b"rum"))
    chat.connection.execute(damage)

    for use in (lambda: chat.read(file), lambda: chat.write(commands.PutChunk(ANN, TEA, file.file_id, 0, b"tea"))):
        with pytest.raises(sqlite3.DatabaseError) as raised:
            use()
        assert is_corruption(raised.value)


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE file_totals SET bytes = 0",
        "DELETE FROM dropped_files",
        "DELETE FROM file_chunks",
        "UPDATE files SET seq = 99",
        "UPDATE files SET seq = 0, chat_id = 99",
    ],
)
def test_inconsistent_tables_of_files_are_reported(chat, damage):
    chat.send(chat.upload())
    chat.leave_chunks(1)
    chat.machine.commit()
    assert derived_data_problems(chat.connection) == []
    chat.connection.execute(damage)
    assert len(derived_data_problems(chat.connection)) == 1


def test_damaged_queue_does_not_purge_a_file_in_use(chat):
    file = chat.upload(b"tea")
    chat.send(file)
    chat.connection.execute("INSERT INTO dropped_files VALUES (?)", (file.file_id,))
    assert chat.machine.purge_files()
    assert chat.read(file).data == b"tea"


# --- versions ---------------------------------------------------------------------------------------------------


def test_earlier_releases_can_read_the_state_until_the_first_upload(chat):
    def versions():
        header = decode_header(next(read_blocks(exported(chat.machine))))
        return read_pragma(chat.connection, "user_version"), header.format

    assert versions() == CHAT_VERSIONS[1][:2]
    chat.upload(b"")
    assert versions() == CHAT_VERSIONS[9][:2]


def test_earlier_releases_refuse_a_database_with_chunks_that_they_would_never_purge(chat):
    chat.leave_chunks(1)
    chat.write(commands.SetProfile(ANN, "Ann", ""))  # sets the version anew
    assert files.needs_purge(chat.connection)
    assert read_pragma(chat.connection, "user_version") == CHAT_VERSIONS[9].database
