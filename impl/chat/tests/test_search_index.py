"""The search index: the work of its steps, its words, and what happens when it fails."""

import itertools
import shutil
import sqlite3
import sys
from contextlib import closing

import pytest

from telegraft.impl.chat import search_index
from telegraft.impl.chat.search_index import IndexStatus, SearchIndex, SearchQuery
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.tests.files import pinned_pages
from telegraft.impl.chat.tests import operations
from telegraft.impl.chat.tests.erased_words import markers_in_index, markers_in_state
from telegraft.impl.chat.text import words_in
from telegraft.impl.node.tests.counting import counted_calls
from telegraft.impl.runtime.limits import Limits

USER = 1
LONG_TEXT = "\ufdfa" * 4000  # each character is normalized to 18


class Indexed:
    """A state whose rows are written directly, and its index. ``work`` counts SQLite's instructions for both."""

    def __init__(self, folder, texts, **limits):
        folder.mkdir(exist_ok=True)
        self.machine, self.folder, self.work, self.last_id = ChatStateMachine.open(folder / "chat.db"), folder, 0, 0
        self.index = SearchIndex(self.machine.path, Limits(**limits), self.connect, lambda: 0.0)
        self.write(f"INSERT INTO chats VALUES (1, 'tea'); INSERT INTO members (chat_id, user_id) VALUES (1, {USER})")
        self.add(texts)

    def count(self):
        self.work += 1

    def connect(self, *arguments, **options):
        connection = sqlite3.connect(*arguments, **options)
        connection.set_progress_handler(self.count, 1)
        return connection

    def write(self, script):
        self.machine.database.conn.executescript(script)

    def add(self, texts):
        rows = [*enumerate(texts, self.last_id + 1)]
        self.last_id += len(rows)
        self.machine.database.conn.executemany("INSERT INTO messages VALUES (?1, 1, ?1, 'text', 1, '', ?2)", rows)
        self.write(f"UPDATE progress SET last_id = {self.last_id}")

    def erase(self, message_id):
        self.write(
            f"UPDATE messages SET text = '' WHERE message_id = {message_id};"
            "INSERT INTO forgotten SELECT coalesce(max(log_index), 0) + 1 FROM forgotten"
        )

    def step(self, query=None, expired_ms=0):
        with closing(self.machine.open_reader()) as state:
            state.set_progress_handler(self.count, 1)
            return self.index.step(state, query, expired_ms)

    def search(self, text):
        while (page := self.step(SearchQuery(USER, words_in(text), ID_MAX, 9))[0]) is None:
            pass
        return [item.message.message_id for item in page.items]

    def files(self):
        return b"".join(file.read_bytes() for file in sorted(self.folder.glob("chat.db-search*")))

    def close(self):
        self.index.close()
        self.machine.close()


@pytest.fixture
def indexed(tmp_path):
    made = []
    yield lambda *arguments, **limits: made.append(Indexed(tmp_path / str(len(made)), *arguments, **limits)) or made[-1]
    for one in made:
        one.close()


@pytest.mark.long
def test_a_search_after_an_erasure_costs_the_same_with_more_messages_windows_and_chats(indexed):
    work = []
    for size in (100, 1000):
        both = indexed(["rare tea", "rare tea", *["tea"] * size], search_index_batch=20, search_window_messages=20)
        both.write(f"INSERT INTO members (chat_id, user_id) SELECT seq + 1, {USER} FROM messages")
        both.search("tea")
        both.index._current.connection.executescript("INSERT INTO texts (texts) VALUES ('optimize')")  # one segment
        both.erase(2)
        both.work = 0
        assert both.search("rare tea") == [1]
        work.append(both.work)
    assert work[1] < 1.1 * work[0]


def test_an_erased_message_is_not_found_by_an_edit_that_awaits_erasure(indexed):
    both = indexed(["tea"])
    both.write("INSERT INTO messages VALUES (2, 1, 2, 'edit', 1, '', '1 coffee'); UPDATE progress SET last_id = 2")
    assert both.search("coffee") == [1]
    both.erase(1)
    assert both.search("coffee") == []


@pytest.mark.long
def test_a_page_reads_one_window_of_words_that_never_meet(indexed):
    both = indexed(["odd even", *["odd", "even"] * 50], search_index_batch=10, search_window_messages=10)
    assert both.search("odd even") == [1]
    statements = []
    both.index._current.connection.set_trace_callback(statements.append)
    both.index._timer_s = iter(range(9)).__next__
    page, _ = both.step(SearchQuery(USER, words_in("odd even"), 91, 9))
    assert (page.items, page.next) == ((), 81)
    assert sum('"even" AND "odd" AND "\u00a781"' in statement for statement in statements) == 1


@pytest.mark.long
@pytest.mark.parametrize("chats", [1, search_index.MAX_SEARCHED_CHATS])
def test_a_word_that_is_frequent_in_other_chats_does_not_use_up_the_page(indexed, chats):
    both = indexed(["tea"] * 1000, search_index_batch=100, search_window_messages=100, search_page_time_s=99)
    both.write("UPDATE messages SET chat_id = 9999 WHERE message_id NOT IN (1, 500, 967, 968, 990)")
    both.write(f"INSERT INTO members (chat_id, user_id) SELECT seq + 1, {USER} FROM messages WHERE seq < {chats}")
    both.index._timer_s = itertools.count().__next__  # a page has time for 99 candidates
    assert both.search("tea") == [990, 968, 967, 500, 1]


def test_words_are_found_without_their_particles_and_strokes(indexed):
    both = indexed(["서울에서", "울산에서", "Łódź"])
    assert (both.search("서울"), both.search("lodz")) == ([1], [3])


@pytest.mark.long
def test_a_batch_is_bounded_in_bytes_and_takes_few_calls(indexed):
    both = indexed(["tea " * 100] * 1000, search_index_bytes=200_000)
    assert both.step()[1] == IndexStatus(500, 500, None)
    statements = []
    both.index._current.connection.set_trace_callback(statements.append)
    assert both.step()[1] == IndexStatus(1000, 0, None)
    assert len([statement for statement in statements if not statement.startswith("--")]) < 10


@pytest.fixture
def normalized(monkeypatch):
    """The texts that are to be normalized for the index. They are indexed as they are."""
    texts = []
    monkeypatch.setattr(search_index, "indexed_text", lambda text: texts.append(text) or text)
    return texts


@pytest.mark.parametrize("kind", ["text", "reply", "edit"])
@pytest.mark.parametrize("text", [LONG_TEXT, "\xe9" + "a" * 3999], ids=["expanding", "one accent"])
def test_a_step_normalizes_few_long_texts(indexed, normalized, kind, text):
    both = indexed(["tea", *[f"1 {text}"] * 30])
    both.write(f"UPDATE messages SET kind = '{kind}' WHERE seq > 1")
    both.step()
    assert 0 < len("".join(normalized).encode()) < 80_000


def test_a_search_does_not_wait_for_the_long_texts_of_other_chats(indexed, normalized):
    both = indexed(["tea", *[f"tea {LONG_TEXT}"] * 50, "more tea", "milk"])
    both.write("UPDATE messages SET chat_id = 2 WHERE seq BETWEEN 2 AND 51")
    assert both.search("tea") == [52, 1]
    assert len(normalized) < 10


@pytest.mark.parametrize(
    ("own_texts", "limits"),
    [([LONG_TEXT] * 9, {}), (["tea"] * (search_index.MAX_UNINDEXED + 1), {}), (["tea"], {"search_max_backlog": 3})],
)
def test_a_search_waits_if_it_would_examine_too_much_without_the_index(indexed, normalized, own_texts, limits):
    both = indexed([LONG_TEXT] * 10 + own_texts, **limits)
    both.write("UPDATE messages SET chat_id = 2 WHERE seq <= 10")
    page, _ = both.step(SearchQuery(USER, words_in("tea"), ID_MAX, 9))
    assert page is None


def test_an_index_of_few_long_texts_is_reused_after_a_start(indexed, normalized):
    both = indexed([LONG_TEXT] * 10)
    while both.step()[1].backlog:
        pass
    both.index.close()
    both.index = SearchIndex(both.machine.path)
    both.step()
    assert len(normalized) == 10


@pytest.mark.long
def test_a_step_without_news_writes_nothing(indexed):
    both = indexed(["tea"])
    both.step()
    before = both.files()
    both.step()
    assert both.search("tea") == [1]
    assert both.files() == before


@pytest.mark.long
def test_the_index_splits_texts_as_queries_are_split(indexed):
    characters = [*map(chr, range(0x250)), *"\u0301\u093f\u2028\u3000\u8336\ufdfa\uff21\U0001f375", chr(sys.maxunicode)]
    texts = [f"A{number}{character}b{number}" for number, character in enumerate(characters)]
    both = indexed(texts)
    for message_id, text in enumerate(texts, 1):
        assert message_id in both.search(text), ascii(text)


@pytest.mark.long
def test_a_replacement_is_built_in_steps_while_searches_go_on(indexed):
    both = indexed(["xylophone", "quagmire", *["tea"] * 8], search_index_batch=3)
    both.search("tea")
    both.erase(1)
    assert both.step()[1] == IndexStatus(10, 0, 0)
    assert not (both.folder / "chat.db-search-next").exists()
    both.step(expired_ms=1)
    both.erase(2)  # the replacement has it already
    both.write("UPDATE progress SET stamp_ms = 5")
    both.index.close()
    for _ in range(3):
        assert b"xylophone" in both.files()
        assert len(both.search("tea")) == 8
        _, status = both.step(expired_ms=1)
    assert b"xylophone" not in both.files()
    assert status.deleted_ms == 5
    while both.step(expired_ms=6)[1].deleted_ms is not None:
        pass
    assert b"quagmire" not in both.files()


@pytest.mark.long
def test_a_deleted_index_takes_its_replacement_along(indexed):
    both = indexed(["xylophone", "quagmire", *["tea"] * 8], search_index_batch=3)
    both.search("tea")
    both.erase(1)
    both.step(expired_ms=1)
    both.erase(2)
    both.index.close()
    (both.folder / "chat.db-search").unlink()
    both.search("tea")
    assert b"quagmire" not in both.files()


@pytest.mark.long
def test_a_nearly_full_disk_stops_a_build_but_not_erasure(indexed, monkeypatch):
    both = indexed(["xylophone", *["tea"] * 8], search_index_batch=3)
    both.search("tea")
    both.erase(1)
    monkeypatch.setattr(shutil, "disk_usage", lambda path, real=shutil.disk_usage: real(path)._replace(free=2**20))
    for _ in range(2):
        with pytest.raises(sqlite3.OperationalError, match="MiB free"):
            both.step(expired_ms=1)
        assert b"xylophone" not in both.files()
        assert b"tea" not in both.files()


@pytest.mark.long
def test_an_index_that_cannot_follow_the_state_is_removed_when_a_deletion_could_have_expired(indexed, monkeypatch):
    both = indexed(["xylophone"], search_index_batch=3)
    both.write("UPDATE progress SET stamp_ms = 5")
    both.step()
    both.add(["tea"] * 8)
    both.erase(1)
    monkeypatch.setattr(shutil, "disk_usage", lambda path, real=shutil.disk_usage: real(path)._replace(free=2**20))
    for expired_ms, is_kept in ((5, True), (6, False)):
        with pytest.raises(sqlite3.OperationalError, match="MiB free"):
            both.step(expired_ms=expired_ms)
        assert (b"xylophone" in both.files()) == is_kept


@pytest.mark.long
def test_an_index_that_is_ahead_of_the_state_is_kept(indexed):
    both = indexed(["tea"] * 9, search_index_batch=2, search_window_messages=2)
    both.search("tea")
    both.index.close()
    both.write("DELETE FROM messages WHERE message_id > 5; UPDATE progress SET last_id = 5")
    both.last_id = 5
    assert both.step()[1].backlog == 0
    both.add(["milk tea"] * 4)
    assert both.search("milk") == [9, 8, 7, 6]
    assert both.search("tea") == [*range(9, 0, -1)]


def test_the_state_is_not_pinned_while_the_index_is_written_nor_after_a_failure(indexed, monkeypatch):
    both, pinned = indexed(["tea"]), []

    def fail(*_):
        pinned.append(pinned_pages(both.machine))
        raise sqlite3.OperationalError("disk I/O error")

    monkeypatch.setattr(search_index, "_insert", fail)
    with pytest.raises(sqlite3.OperationalError):
        both.step()
    with pytest.raises(sqlite3.OperationalError) as failure:
        both.search("tea")
    assert pinned[0] == 0
    assert pinned_pages(both.machine) == 0, failure  # its traceback is still alive


def test_a_step_may_outlast_the_state_but_not_begin_after_it(indexed):
    both = indexed(["tea"])
    with closing(both.machine.open_reader()) as state:
        both.machine.close()
        assert both.index.step(state, None)[1].indexed == 1
    with pytest.raises(sqlite3.OperationalError, match="closed"):
        both.step()


def test_normalizing_a_text_makes_no_call_for_each_symbol():
    with counted_calls() as calls:
        words = words_in("one" + "\N{BELL}" * 1000 + "two")
    assert (words, calls.total() < 10) == ({"one", "two"}, True)


# --- damage and replacement ------------------------------------------------------------------------------------------

MAX_AGE_S = 6 * 3600
LOSE_WORDS = "INSERT INTO texts (texts) VALUES ('delete-all');"


def next_status(replica):
    _, status = operations.search_step(replica)
    return status


def has_all_words(replica):
    return markers_in_index(replica.path) == markers_in_state(replica.state)


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "max_backlog"), [(None, 1000), ("PRAGMA user_version = 1", 2), ("UPDATE progress SET origin = ''", 7)]
)
def test_an_unusable_index_is_built_again_and_reports_its_progress(replica, script, max_backlog):
    operations.finish_search(replica)
    replica.stop()
    if script:
        replica.change_file(LOSE_WORDS + script, search_index.SUFFIX)
    else:
        replica.file(search_index.SUFFIX).write_bytes(b"no database" * 400)

    replica.limits = Limits(search_index_batch=5, search_max_backlog=max_backlog)
    replica.start()
    for progress in ((5, 7, 41), (10, 2, 83), (12, 0, 100)):
        status = next_status(replica)
        assert (status.indexed, status.backlog, status.percent) == progress
    assert has_all_words(replica)


@pytest.mark.long
@pytest.mark.parametrize(("batch", "is_small"), [(11, False), (12, True)])
def test_unnoticed_damage_is_repaired_at_the_start_if_the_index_is_small_and_otherwise_by_age(replica, batch, is_small):
    operations.finish_search(replica)
    replica.stop()
    replica.change_file(LOSE_WORDS, search_index.SUFFIX)
    replica.limits = Limits(search_index_batch=batch)
    replica.start()
    replica.now_s += MAX_AGE_S - 1
    assert next_status(replica) == IndexStatus(12)
    assert has_all_words(replica) == is_small

    replica.now_s += 1
    assert [next_status(replica).has_expired(0) for _ in range(2)] == [not is_small, False]
    assert has_all_words(replica)


@pytest.mark.long
def test_an_old_index_without_space_for_a_replacement_keeps_indexing(replica):
    operations.finish_search(replica)
    replica.now_s += MAX_AGE_S
    replica.free_bytes = 0
    with pytest.raises(sqlite3.OperationalError):
        next_status(replica)
    assert not replica.file(search_index.NEXT_SUFFIX).exists()

    replica.history.post()
    replica.catch_up(commit=True)
    assert next_status(replica) == IndexStatus(13)
    assert has_all_words(replica)

    replica.free_bytes = search_index.MIN_FREE_BYTES
    replica.now_s += MAX_AGE_S
    assert next_status(replica).is_old


@pytest.mark.long
def test_the_words_of_messages_that_the_state_has_lost_are_erased(replica):
    replica.stop_up_to_date()
    earlier = replica.path.read_bytes()
    replica.start()
    replica.history.post()
    operations.find(replica, is_slow=True)
    replica.stop()

    replica.path.write_bytes(earlier)
    replica.start()
    operations.erase_words(replica)
