"""The web UI and the terminal client show the same messages for a chat log."""

from hypothesis import given
from hypothesis import strategies as st

from impl.api.schemas import event
from impl.chat.commands import ABOUT, Message
from impl.client.message_view import ChatLog
from impl.ui.web.tests.engine import Engine

ENTRIES = st.tuples(
    st.sampled_from(["react", "react", "react", "text", "topic", *ABOUT]),
    st.integers(1, 2),  # who says it, and about which message: much is actions about few
    st.integers(1, 2),
    st.sampled_from(["+1", "a b", "", "2 x", "\u2764", "\u2764\ufe0e", "\u2764\ufe0f"]),  # an empty text was deleted
)

SHOWN = """(pages) => {
  const read = new message_log.MessageLog();
  for (const page of pages) read.add(page.map((item) => JSON.parse(item)));
  const counted = ({ reactions }) => [...reactions].map(([text, people]) => [text, people.size]);
  return read.shown().map((one) => [one.seq, one.text, one.isEdited, one.isDeleted, counted(one)]);
}"""

engine = Engine("message_log.js")


def log_of(entries):
    log = [Message(1, 101, "text", 1, "t1", "first"), Message(2, 102, "reply", 2, "t2", "1 second")]
    for seq, (kind, author, about, remark) in enumerate(entries, 3):
        text = f"{about} {remark}" if kind in ABOUT else remark
        log.append(Message(seq, 100 + seq, kind, author, f"t{seq}", text))
    return log


@st.composite
def pages(draw):
    """A log as a client reads it: a page out of its middle, then later and earlier ones, which may overlap."""
    log = log_of(draw(st.lists(ENTRIES, max_size=25)))
    first = last = draw(st.integers(0, len(log) - 1))
    found = []
    while (first, last) != (0, len(log)):
        if last < len(log) and (first in (0, last) or draw(st.booleans())):
            begin, last = draw(st.integers(first, last)), draw(st.integers(last + 1, len(log)))
            found.append(log[begin:last])
        else:
            first, end = draw(st.integers(0, first - 1)), draw(st.integers(first, last))
            found.append(log[first:end])
    return found


@given(pages())
def test_the_web_ui_shows_the_same_messages_as_the_terminal(pages):
    read = ChatLog()
    assert all(read.add(page) for page in pages)
    shown = [
        [one.message.seq, one.text, one.is_edited, one.is_deleted, [list(reaction) for reaction in one.reactions]]
        for one in read.shown()
    ]
    items = [[event(7, message).decode() for message in page] for page in pages]
    assert engine.call(SHOWN, items) == shown
