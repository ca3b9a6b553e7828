"""The displayed messages reflect edits, deletions and reactions, in whatever order the log was read."""

from hypothesis import given
from hypothesis import strategies as st

from impl.chat.commands import Message
from impl.client.message_view import MAX_REACTIONS, ChatLog

ANN, BOB = 1, 2
LOG = [
    Message(1, 101, "create", ANN, "t1", "tea"),
    Message(2, 102, "text", ANN, "t2", "helo"),
    Message(3, 103, "edit", ANN, "t3", "2 hello"),
    Message(4, 104, "react", BOB, "t4", "2 +1"),
    Message(5, 105, "react", ANN, "t5", "2 +1"),
    Message(6, 106, "reply", BOB, "t6", "2 hi"),
    Message(7, 107, "react", BOB, "t7", "2 +1"),
    Message(8, 108, "text", BOB, "t8", "oops"),
    Message(9, 109, "delete", BOB, "t9", "8 "),
    Message(10, 110, "edit", ANN, "t10", "2 hello!"),
]


def test_the_last_edit_wins():
    log = ChatLog()
    assert log.add(LOG)
    created, hello, reply, oops = log.shown()
    assert (created.text, created.is_edited) == ("tea", False)
    assert (hello.text, hello.is_edited, hello.reactions) == ("hello!", True, (("+1", 1),))  # bob took his back
    assert (reply.text, reply.message.about) == ("hi", 2)
    assert oops.is_deleted


@given(st.integers(0, len(LOG)), st.data())
def test_the_order_of_reading_does_not_matter(begin, data):
    whole, log = ChatLog(), ChatLog()
    whole.add(LOG)
    first = last = begin
    while (first, last) != (0, len(LOG)):
        if first > 0 and (last == len(LOG) or data.draw(st.booleans())):
            before = data.draw(st.integers(0, first - 1))
            assert log.add(LOG[before:first])
            first = before
        else:
            after = data.draw(st.integers(last + 1, len(LOG)))
            assert log.add(LOG[max(last - 1, first) : after])  # one that is known already, too
            last = after
        assert (log.first, log.last) == (first + 1, last)
    assert log.shown() == whole.shown()


def test_a_gap_is_noticed():
    log = ChatLog()
    log.add(LOG[3:5])
    assert not log.add(LOG[6:])
    assert not log.add(LOG[:2])
    assert (log.first, log.last) == (4, 5)


def test_reactions_are_bounded_and_deleted_ones_are_not_shown():
    remarks = ["deleted", "", "x" * 4000, *map(str, range(100))]
    reactions = [Message(seq, 100 + seq, "react", BOB, "t", f"2 {text}") for seq, text in enumerate(remarks, 3)]
    log = ChatLog()
    log.add([*LOG[:2], *reactions, Message(len(reactions) + 3, 999, "delete", ANN, "t", "3 ")])
    shown = [reaction for reaction, _ in log.get(2).reactions]
    assert shown == ["x" * 31 + "\u2026", *map(str, range(MAX_REACTIONS - 1))]


def test_an_emoji_with_and_without_its_variation_selector_is_one_reaction():
    given = [(ANN, "\u2764\ufe0e"), (BOB, "+1"), (BOB, "\u2764\ufe0f"), (BOB, "\u2764")]
    log = ChatLog()
    log.add([*LOG[:2], *(Message(seq, seq, "react", by, "t", f"2 {text}") for seq, (by, text) in enumerate(given, 3))])
    assert log.get(2).reactions == (("\u2764\ufe0f", 2), ("+1", 1))
