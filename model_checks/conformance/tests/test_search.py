"""The search index against ``telegraft.spec.chat.texts.search``, a plain search of everything, over random programs."""

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from telegraft.dev.sizes import sized
from telegraft.impl.chat import search_index as search
from telegraft.impl.chat.search_index import SearchIndex, SearchQuery
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.snapshots import prepare_state
from telegraft.impl.chat.text import words_in
from telegraft.impl.runtime.limits import Limits
from telegraft.model_checks.conformance.chat_lockstep import Lockstep
from telegraft.spec import chat as spec
from telegraft.spec.chat import account_types, file_types
from telegraft.spec.chat.texts import search as searching

pytestmark = pytest.mark.long


NAMES = ("ann", "bob")
WORDS = ("tea", "T\u00c9A", "\u8336\u8336\u9053", 'NEAR("tea"', "AND", "-tea*", "words:tea", "milk!")
EVER = 2**63 - 1

small = st.integers(0, 7)
steps = st.lists(
    st.tuples(
        st.sampled_from(
            ("text", "text", "file", "reply", "edit", "delete", "join", "leave", "search", "replica", "forget", "gone")
        ),
        st.booleans(),
        st.booleans(),
        small,
        small,
    ),
    min_size=5,
    max_size=40,
)
QUICK = settings(
    max_examples=sized(15, 30), derandomize=True, database=None, deadline=None, suppress_health_check=list(HealthCheck)
)


class Program:
    """The state machine and its index, the specification, and the steps of a program."""

    def __init__(self, folder: Path) -> None:
        self.lockstep = Lockstep(ChatStateMachine.open(folder / "chat.db"))
        self.index = SearchIndex(folder / "chat.db")
        self.written = 0
        self.found = 0
        for name in NAMES:
            self.write(spec.CreateUser, name)
        for actor in (0, 1):
            self.write(spec.CreateChat, "chat", actor=self.user(actor))

    def user(self, which: int) -> int:
        return self.lockstep.state.chat.users[which].user_id

    def write(self, kind, *rest, actor: int | None = None, chat: int | None = None) -> None:
        self.written += 1
        of = [one for one in (actor, chat) if one is not None]
        self.lockstep.apply([kind(*of, f"t{self.written}", *rest)])

    def step(self, what: str, other_user: bool, other_chat: bool, one: int, two: int) -> None:
        actor = self.user(other_user)
        chat = self.lockstep.state.chat.chats[other_chat].chat_id
        text = f"{WORDS[one]} {WORDS[two]}"
        match what:
            case "text":
                self.write(spec.Send, text, actor=actor, chat=chat)
            case "file":
                self.write(file_types.BeginUpload, f"{WORDS[two]}.log", 0, EVER, actor=actor, chat=chat)
                uploads = tuple(file.file_id for file in self.lockstep.state.files if file.is_upload)
                self.write(file_types.SendFiles, WORDS[one], uploads, actor=actor, chat=chat)
            case "reply" | "edit" | "delete":
                remark = "" if what == "delete" else text
                self.write(spec.SendAbout, what, 2 + one, remark, actor=actor, chat=chat)
            case "join" | "leave":
                self.write(spec.Join if what == "join" else spec.Leave, actor=actor, chat=chat)
            case "forget":
                self.lockstep.apply([account_types.ForgetTexts(actor, actor, 0)])
            case "gone":
                self.lockstep.apply([account_types.DeleteChat(actor, chat)])
                self.write(spec.CreateChat, "chat", actor=actor)
            case "search":
                self.search(actor, WORDS[one], limit=1 + two)
            case _:
                self.move_to_another_state()

    def search(self, actor: int, text: str, limit: int = 3) -> None:
        """Page by page what a plain search finds at once."""
        found, before = [], EVER
        while before:
            state = self.lockstep.machine.open_reader()
            page, _ = self.index.step(state, SearchQuery(actor, words_in(text), before, limit))
            state.close()
            if page is not None:
                assert len(page.items) <= limit
                found += page.items
                before = page.next
        hits = [searching.Hit(one.chat_id, one.message.message_id, one.message.remark) for one in found]
        assert tuple(hits) == searching.search(self.lockstep.state.chat, self.lockstep.state.files, actor, text)
        self.found += len(hits)

    def move_to_another_state(self) -> None:
        """As after a snapshot: the index goes on with what it has."""
        self.write(spec.Join, actor=self.user(0), chat=self.lockstep.state.chat.chats[0].chat_id)
        machine = self.lockstep.machine
        with machine.open_snapshot() as snapshot:
            blocks = list(snapshot.blocks())
        machine.close()
        path = machine.path
        for file in (path, path.with_name("chat.db-wal")):
            file.unlink(missing_ok=True)
        new = ChatStateMachine.open(path)
        new.install(prepare_state(path, blocks, new.origin))
        self.lockstep.machine = new

    def end(self) -> None:
        self.index.close()
        self.lockstep.machine.close()


@pytest.fixture
def program(tmp_path):
    both = Program(tmp_path)
    yield both
    both.end()


def test_the_index_finds_what_a_plain_search_finds():
    found = 0

    @QUICK
    @given(steps)
    def agrees(program):
        nonlocal found
        with TemporaryDirectory() as folder:
            both = Program(Path(folder))
            try:
                for step in program:
                    both.step(*step)
                for word in WORDS:
                    both.search(both.user(0), word)
                found += both.found
            finally:
                both.end()

    agrees()
    assert found > sized(25, 50)


@settings(max_examples=150, derandomize=True, database=None)
@given(st.text(max_size=20))
@example("Stra\u00dfe \u00c5\u030a \ufb01ne \uff11\u00b2 K \u0130 \u0391\u0301")
@example("\u0939\u093f\u0928\u094d\u0926\u0940 \u304c\u3099 \ud55c\uad6d\uc5b4 \u0e20\u0e32\u0e29\u0e32")
def test_words_are_those_of_the_specification(text):
    assert words_in(text) == searching.words_in(text)


@pytest.mark.parametrize("name", [1, 2, 7])
def test_a_file_with_a_caption_is_found_by_its_name_until_its_message_is_deleted(program, name):
    program.step("file", False, False, 4, name)
    query = f"{WORDS[4]} {WORDS[name]}.log"
    program.search(program.user(0), query)
    assert program.found == 1
    for change in ("edit", "delete"):
        program.step(change, False, False, 0, 4)
        program.search(program.user(0), query)
        assert program.found == 2


def test_batches_and_windows_of_any_size_find_the_same(program):
    """Each page ends as soon as it can."""
    limits = Limits(search_index_batch=3, search_window_messages=5, search_page_time_s=0.0)
    program.index = SearchIndex(program.lockstep.machine.path, limits)
    for number in range(40):
        program.step("text", False, False, number % 8, number % 3)
    for word in WORDS:
        program.search(program.user(0), word)
    assert program.found > 40


@pytest.mark.parametrize(("limit", "page_time_s"), [(1, 99.0), (3, 99.0), (3, 0.0)])
def test_an_index_that_is_held_up_by_another_chat_finds_the_same(program, limit, page_time_s):
    limits = Limits(search_index_bytes=200, search_page_time_s=page_time_s)
    program.index = SearchIndex(program.lockstep.machine.path, limits)
    own, other = ({"actor": program.user(n), "chat": program.lockstep.state.chat.chats[n].chat_id} for n in (0, 1))
    for text in ("tea", "milk", "tea", "tea", "tea", "tea"):
        program.write(spec.Send, text, **own)
    for _ in range(20):
        program.write(spec.Send, "tea " * 50, **other)
    for change in (
        ("edit", 2, "milk"),
        ("edit", 3, "tea"),
        ("edit", 5, "tea!"),
        ("delete", 6, ""),
        ("reply", 2, "tea"),
    ):
        program.write(spec.SendAbout, *change, **own)
    program.write(spec.Send, "tea", **own)

    program.search(program.user(0), "tea", limit)
    assert program.found == 6
    assert program.index._current.status.backlog


@pytest.mark.parametrize("damage", ["gone", "garbage", "older"])
def test_an_unusable_index_file_is_rebuilt(program, damage):
    program.step("text", False, False, 0, 1)
    program.search(program.user(0), "tea")
    program.index.close()
    file = program.lockstep.machine.path.with_name("chat.db-search")
    assert file.stat().st_mode & 0o077 == 0
    match damage:
        case "gone":
            file.unlink()
        case "garbage":
            file.write_bytes(b"x" * 9000)
        case _:  # of a state that was put back meanwhile
            with search.sqlite3.connect(file) as connection:
                connection.execute("UPDATE progress SET last_id = last_id + 1000")
            connection.close()
    program.search(program.user(0), "tea")
    assert program.found == 2


def test_a_search_ends_in_time_though_it_has_found_nothing(program):
    """However many messages have the words, in chats that the searcher may not read."""
    program.index = SearchIndex(program.lockstep.machine.path, Limits(search_page_time_s=0.0))
    for number in range(9):
        program.step("text", True, True, 0, number % 8)
    state = program.lockstep.machine.open_reader()
    page, _ = program.index.step(state, SearchQuery(program.user(0), words_in("tea"), EVER, 9))
    state.close()
    assert page.items == ()
    assert page.next
