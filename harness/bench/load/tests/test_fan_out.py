"""The subscribers of ``telegraft bench load`` count messages in streams that arrive in chunks of any size."""

import pytest

from telegraft.harness.bench.load.fan_out import FIRST_EVENT, MESSAGE, SubstringCounter
from telegraft.impl.api.event_stream import _message
from telegraft.impl.chat.commands import Message

STREAM = (
    b"event: position\nid: 1"
    + FIRST_EVENT
    + b"\n\n:\n\n"
    + b"".join(_message(9, Message(seq, 10 + seq, "text", 1, f"t{seq}", '{"chat_id"')) for seq in range(1, 6))
)


@pytest.mark.parametrize("size", [1, len(MESSAGE) - 1, len(MESSAGE), 50, len(STREAM)])
def test_a_message_counts_once_however_its_stream_is_cut(size):
    count = SubstringCounter(MESSAGE)
    assert sum(count.feed(STREAM[at : at + size]) for at in range(0, len(STREAM), size)) == 5


def test_a_message_counts_when_its_beginning_is_complete():
    count = SubstringCounter(MESSAGE)
    first = STREAM.index(MESSAGE) + len(MESSAGE)
    assert [count.feed(STREAM[: first - 1]), count.feed(STREAM[first - 1 : first])] == [0, 1]
