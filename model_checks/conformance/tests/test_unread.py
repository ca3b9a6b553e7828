"""Unread counts in the state machine and in ``spec/chat/unread.py``: nothing hides a message, and work is bounded."""

from contextlib import closing

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from telegraft.impl.chat import commands
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import unread as impl_unread
from telegraft.impl.chat.tests.logs import entries_of
from telegraft.model_checks.conformance.tests.lockstep_program import ThreeUsers
from telegraft.spec import chat as spec
from telegraft.spec.chat import unread, user_views
from telegraft.spec.chat.account_types import ForgetTexts

pytestmark = pytest.mark.long


MANY = unread.SEGMENT_LENGTH + 2


class Tea(ThreeUsers):
    """A chat of three users, in which message 4 is Ann's and mentions Bob. Bob's id lies between the others'."""

    def __init__(self) -> None:
        super().__init__()
        self.add("text", self.ann)

    @property
    def length(self) -> int:
        return spec.chat_of(self.lockstep.state.chat, self.tea).as_of

    def add(self, what: str, user: int, count: int = 1) -> None:
        for _ in range(count):
            head = user, self.tea
            match what:
                case "text":
                    self.write(spec.Send(*head, self.txn_id(), "hello @bob"))
                case "edit" | "react" | "reply":
                    self.write(spec.SendAbout(*head, self.txn_id(), what, 4, "@bob"))
                case "deleted reply":
                    self.add("reply", user)
                    self.write(spec.SendAbout(*head, self.txn_id(), "delete", self.length, ""))
                case "visit":
                    self.write(spec.Leave(*head, self.txn_id()))
                    self.write(spec.Join(*head, self.txn_id()))

    def counts(self, user: int) -> tuple[int, int]:
        (item,) = self.lockstep.ask(user_views.ListOwnChats(user, spec.Page(0, 1))).items
        return item.unread, item.mentions


@pytest.mark.parametrize(
    ("what", "author"), [("edit", 0), ("react", 2), ("visit", 2), ("deleted reply", 2), ("text", 1), ("reply", 1)]
)
def test_other_messages_do_not_hide_unread_ones(what, author):
    with closing(Tea()) as both:
        both.add(what, both.user(author), MANY)
        assert both.counts(both.bob) == (1, 1)
        both.add("reply", both.cid)
        both.move_to_another_replica()
        assert both.counts(both.bob) == (2, 2)


def test_deleted_and_erased_messages_are_neither_unread_nor_mentions():
    with closing(Tea()) as both:
        both.add("text", both.cid)
        both.add("reply", both.cid)
        assert both.counts(both.bob) == (3, 3)
        both.write(spec.SendAbout(both.ann, both.tea, both.txn_id(), "delete", 4, ""))
        assert both.counts(both.bob) == (2, 2)
        both.write(ForgetTexts(both.cid, both.cid, 0))
        assert both.counts(both.bob) == (0, 0)


RUNS = st.tuples(st.sampled_from(["text", "react", "deleted reply"]), st.integers(0, 2), st.sampled_from([1, 41, 83]))


@settings(max_examples=6, derandomize=True, database=None, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(RUNS, min_size=3, max_size=4))
def test_both_sides_agree_wherever_the_marker_is(runs):
    with closing(Tea()) as both:
        for what, author, count in runs:
            both.add(what, both.user(author), count)
        for read in (0, 4, 126, 127, 128, 255, 256, both.length - 1, both.length):
            for user in (both.ann, both.bob, both.cid):
                both.write(user_views.MoveMarker(user, both.tea, read))
                both.counts(user)


def count_after(kind: str, size: int) -> tuple[int, int]:
    """Return Bob's unread count, and its cost in SQLite instructions, when one text by Ann precedes ``size`` messages
    of this kind by Bob. They are inserted as rows, which is fast."""
    ann, bob, tea, instructions = 1, 2, 3, []
    start = [commands.CreateUser("t", "ann"), commands.CreateUser("t", "bob"), commands.CreateChat(ann, "t", "tea")]
    with closing(ChatStateMachine.open(":memory:")) as machine:
        machine.apply(entries_of([*start, commands.Join(bob, tea, "t"), commands.Send(ann, tea, "t", "hello")]))
        query, connection = commands.ListOwnChats(bob, commands.Page(0, 1)), machine.database.conn
        machine.query(query)
        rows = ((seq + 9, tea, seq, kind, bob, "t", "3 x") for seq in range(4, size + 4))
        connection.executemany("INSERT INTO messages VALUES (?, ?, ?, ?, ?, ?, ?)", rows)
        connection.set_progress_handler(lambda: instructions.append(1), 1)
        return machine.query(query).items[0].unread, len(instructions)


def test_work_does_not_grow_with_the_number_of_reactions():
    assert count_after("react", 20_000) == count_after("react", 200)
    assert count_after("react", 200)[0] == 1


def test_both_sides_search_the_same_number_of_segments():
    assert (unread.SEGMENT_LENGTH, unread.MAX_SEGMENTS) == (1 << impl_unread.SEGMENT_SHIFT, impl_unread.MAX_SEGMENTS)
    most = unread.SEGMENT_LENGTH * unread.MAX_SEGMENTS - 4
    for size, expected in ((most, 1), (most + 1, 0)):
        count, instructions = count_after("text", size)
        assert instructions < 100 * unread.MAX_SEGMENTS
        messages = (spec.Message(seq, seq, "text", 1 if seq == 3 else 2, "t", "x") for seq in range(1, size + 4))
        subject = spec.Chat(3, "tea", tuple(messages), frozenset({1, 2}))
        assert count == len(unread.unread_messages(subject, 2, 0)) == expected
