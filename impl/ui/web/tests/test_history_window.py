"""Old messages to which a user jumps are shown as if the whole chat had been read."""

import json

from hypothesis import given
from hypothesis import strategies as st

from impl.api.schemas import event
from impl.chat.commands import Message
from impl.ui.web.tests.engine import Engine
from spec import chat
from spec.chat import user_views

ANN, TEA = 1, 2
PAGE = 4
ACTIONS = st.tuples(
    st.sampled_from(["text", "text", *chat.ABOUT]), st.integers(2, 6), st.sampled_from(["a", "b c", "+"])
)

JUMP = """(seq, end, page) => {
  const show = (one) => [one.seq, one.text, one.isDeleted];
  const ask = async (around, limit) => (await (await fetch(`${around} ${limit}`, {})).json()).items;
  globalThis.rest = new message_log.MessageLog();
  rest.add(end);
  globalThis.old = new history_window.HistoryWindow(ask, page);
  globalThis.received = { jumped: null, joined: null };
  (async () => {
    await old.begin(seq);
    received.jumped = old.shown().map(show);
    while (old.first > 1) await old.loadOlder();
    while (!old.mergeInto(rest)) await old.loadNewer();
    received.joined = rest.shown().map((one) => [...show(one), one.isEdited, [...one.reactions.keys()]]);
  })();
}"""
READ = "(items) => { const all = new message_log.MessageLog(); all.add(items); return all.shown().map((one) => "
SHORT = READ + "[one.seq, one.text, one.isDeleted]); }"
WHOLE = READ + "[one.seq, one.text, one.isDeleted, one.isEdited, [...one.reactions.keys()]]); }"


def chat_of(actions):
    """A chat in which ann has actions all of this, as far as the service lets her."""
    state, _ = chat.apply(chat.initial(), chat.CreateUser("t", "ann", ANN))
    state, _ = chat.apply(state, chat.CreateChat(ANN, "t", "tea", TEA))
    for number, (kind, seq, text) in enumerate(actions):
        about = chat.SendAbout(ANN, TEA, f"{number}", kind, seq, "" if kind == "delete" else text, 0)
        command = chat.Send(ANN, TEA, f"{number}", text, 0) if kind == "text" else about
        state, _ = chat.apply(state, command)
    return chat.chat_of(state, TEA)


def items_of(messages):
    return [json.loads(event(TEA, Message(*message))) for message in messages]


class Service:
    """Answers requests for the messages around one, as the specification does."""

    tea = chat.Chat(0, "", (), frozenset())

    def answer(self, request):
        around, limit = map(int, request["url"].split())
        found = user_views.messages_around(self.tea, user_views.ReadAround(ANN, TEA, around, limit))
        return {"status": 200, "content": {"items": items_of(found.items)}}


service = Service()
page = Engine("history_window.js", answer=service.answer)


@given(st.lists(ACTIONS, min_size=8, max_size=30), st.data())
def test_a_jump_shows_what_reading_everything_shows(actions, data):
    service.tea = tea = chat_of(actions)
    items = items_of(tea.messages)
    end = data.draw(st.integers(0, len(items) - 1), "messages before the end that is known")
    sought = data.draw(st.integers(1, len(items)), "sought")
    page.call(JUMP, sought, items[end:], PAGE)
    page.run(1)
    received = page.call("() => received")
    whole = {shown[0]: shown for shown in page.call(SHORT, items)}
    assert all(shown == whole[shown[0]] for shown in received["jumped"])
    assert received["joined"] == page.call(WHOLE, items)
    assert sought in [shown[0] for shown in received["jumped"]] or sought not in whole
