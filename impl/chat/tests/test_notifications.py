"""Notifications and bots: the work that they take, and their results however a replica has reached its state."""

import sqlite3
from contextlib import closing
from itertools import count

import msgspec
import pytest

from telegraft.impl.chat import commands
from telegraft.impl.chat.search_index import SearchIndex, SearchQuery
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.notifications import MAX_BROADCASTS
from telegraft.impl.chat.tests.logs import entries_of, exported
from telegraft.impl.chat.tests.test_bounded_entries import run

pytestmark = pytest.mark.long

ANN, BOB, TEA, WEBHOOK = 1, 2, 3, 4
BY_ANN, BY_BOB, BY_BOT = 3, 4, 5
"""The sequence numbers of the chat's first texts, which Ann has read. The bot is hers."""

LABEL = "Nightly build"
SIZES = (MAX_BROADCASTS + 56, MAX_BROADCASTS + 56 + 512)  # their last segments are equally full

_txn_ids = map(str, count())


def send(actor, text):
    return commands.Send(actor, TEA, next(_txn_ids), text)


def about(actor, kind, seq, remark=""):
    return commands.SendAbout(actor, TEA, next(_txn_ids), kind, seq, remark)


def alert(text):
    return commands.WriteInSession(WEBHOOK, commands.SendAsBot(ANN, TEA, next(_txn_ids), text))


def opening():
    return [
        commands.CreateUser("t", "ann"),
        commands.CreateUser("t", "bob"),
        commands.CreateChat(ANN, "t", "tea"),
        commands.MakeToken(ANN, "secret", LABEL, True, TEA, 0, scope="webhook"),
        commands.Join(BOB, TEA, "t"),
        send(ANN, "tea?"),
        send(BOB, "yes"),
        alert("kettle @ann"),
        commands.MoveMarker(ANN, TEA, BY_BOT),
    ]


def apply(machine, writes):
    replies = machine.apply(entries_of(writes, machine.applied_index), commit=False)
    assert not any(isinstance(reply, commands.Rejected) for reply in replies)


def own_chat(machine):
    return machine.query(commands.FindOwnChat(ANN, TEA))


@pytest.fixture
def machine(tmp_path):
    with closing(ChatStateMachine.open(tmp_path / "chat.db")) as opened:
        yield opened


def mixed_log():
    """Return a log in which Ann has eight unread messages. Only the first four are addressed to her."""
    return [
        *opening(),
        about(BOB, "reply", BY_ANN, "gladly"),
        about(BOB, "reply", BY_ANN, "@ann @all @here"),
        alert("@ann"),
        alert("@channel"),
        alert("plain"),
        about(BOB, "reply", BY_BOT, "to the bot"),
        about(BOB, "reply", BY_BOB, "to myself"),
        send(BOB, "`@all`"),
        about(ANN, "reply", BY_ANN, "@ann @all"),
        about(BOB, "reply", BY_ANN, "deleted"),
        alert("deleted @ann @all"),
        about(BOB, "delete", BY_BOT + 10),
        about(ANN, "delete", BY_BOT + 11),
        about(ANN, "delete", BY_ANN),
        *(about(BOB, "edit", BY_BOB, "@ann @all") for _ in range(30)),
    ]


def assert_result_of_mixed_log(machine):
    chat = own_chat(machine)
    assert (chat.unread, chat.mentions, chat.notifications, chat.last_notification.seq) == (8, 2, 4, BY_BOT + 4)


def test_log_that_is_applied_in_one_batch_notifies_by_the_rule(machine):
    apply(machine, mixed_log())
    assert_result_of_mixed_log(machine)


def test_imported_state_notifies_by_the_rule(machine):
    apply(machine, mixed_log())
    with closing(ChatStateMachine.open(":memory:")) as copy:
        copy.restore(exported(machine))
        assert_result_of_mixed_log(copy)


def test_file_that_an_earlier_release_has_indexed_notifies_by_the_rule(machine):
    apply(machine, mixed_log())
    machine.close()
    with closing(sqlite3.connect(machine.path)) as connection, connection:
        connection.execute("DELETE FROM mentions WHERE username NOT IN (SELECT username FROM users)")
        connection.execute("UPDATE follows SET applied_index = (SELECT applied_index FROM progress) + (1 << 49)")
    with closing(ChatStateMachine.open(machine.path)) as reopened:
        assert_result_of_mixed_log(reopened)


def test_newest_notification_is_found_after_more_than_are_counted(machine):
    carl = WEBHOOK + 5
    apply(machine, [*opening(), commands.CreateUser("t", "carl"), commands.Join(carl, TEA, "t")])
    apply(machine, [commands.SetNotificationLevel(ANN, TEA, "all")])
    for actor in (BOB, carl, BOB):
        apply(machine, [*(send(actor, "many") for _ in range(115)), send(carl, "last")])
        chat = own_chat(machine)
        assert (chat.notifications, chat.last_notification) == (100, chat.last_activity)
        apply(machine, [send(ANN, "own")])
        assert own_chat(machine).last_notification == chat.last_activity


def test_label_is_shown_with_its_message_until_that_is_erased(machine):
    def labels():
        original, reply = machine.query(commands.ReadTimeline(BOB, TEA, "after", BY_BOT - 1, 2)).items
        (in_page,) = machine.query(commands.ReadMessages(BOB, TEA, BY_BOT - 1, 1)).items
        (in_middle,) = machine.query(commands.ReadAround(BOB, TEA, BY_BOT, 1)).items
        (missed,) = machine.query(commands.CatchUp(BOB, original.message_id - 1, 1)).events
        return {shown.bot for shown in (original, reply.quote, in_page, in_middle, missed.message)}

    machine.changes.is_enabled = True
    apply(machine, [*opening(), about(BOB, "reply", BY_BOT, "thanks"), commands.EndSession(ANN, WEBHOOK)])
    events = [event for change in machine.changes.take() for event in change.events]
    mentions = machine.query(commands.ListMentions(ANN, ID_MAX, 9)).items
    export = machine.query(commands.ListOwnTexts(ANN, commands.Page(0, 9))).items
    machine.commit()
    with closing(SearchIndex(None)) as index, closing(machine.open_reader()) as state:
        found, _ = index.step(state, SearchQuery(BOB, frozenset(["kettle"]), ID_MAX, 9))
    for items in (events, mentions, export, found.items):
        assert {item.message.seq: item.message.bot for item in items if item.message.bot} == {BY_BOT: LABEL}
    assert labels() == {LABEL}

    apply(machine, [commands.ForgetTexts(ANN, ANN, 0)])
    assert labels() == {"webhook"}
    while not machine.scrub(now_ms=10, period_ms=1):
        pass
    machine.close()
    assert LABEL.encode() not in machine.path.read_bytes()


def test_earlier_release_decodes_the_replies_that_have_new_fields_and_the_reverse(machine):
    apply(machine, mixed_log())
    chat = own_chat(machine)
    fields = chat.__struct_fields__[: chat.__struct_fields__.index("notify")]
    earlier = msgspec.defstruct("OwnChat", fields, array_like=True, tag=81)

    received = msgspec.msgpack.decode(commands.encode_reply(chat), type=earlier)
    returned = commands.decode_reply(msgspec.msgpack.encode(received))
    assert returned == msgspec.structs.replace(chat, notifications=0, last_notification=None, first_addressed=0)


REJOIN = [commands.Leave(ANN, TEA, "leave"), commands.Join(ANN, TEA, "join")]

HISTORIES = {
    "own broadcasts": lambda n: [send(ANN, "@all @ann") for _ in n],
    "broadcasts": lambda n: [send(BOB, "@all") for _ in n],
    "mentions": lambda n: [send(BOB, "@ann") for _ in n],
    "alerts": lambda n: [alert("@here") for _ in n],
    "deleted alerts": lambda n: [*(alert("@ann @here") for _ in n), commands.ForgetTexts(ANN, ANN, 0)],
    "replies": lambda n: [about(BOB, "reply", BY_ANN, "yes") for _ in n],
    "replies to the bot": lambda n: [about(BOB, "reply", BY_BOT, "yes") for _ in n],
    "deleted replies": lambda n: [*(about(BOB, "reply", BY_ANN, "no") for _ in n), commands.ForgetTexts(BOB, BOB, 0)],
    "replies before a join": lambda n: [*(about(BOB, "reply", BY_ANN, "@all @ann") for _ in n), *REJOIN],
    "reactions after a join": lambda n: [*REJOIN, send(BOB, "@all"), *(about(ANN, "react", BY_BOB, "+") for _ in n)],
}


def instructions_of_list(machine, level):
    apply(machine, [commands.SetNotificationLevel(ANN, TEA, level)])
    own_chat(machine)  # flushes the writes
    instructions = []
    machine.database.conn.set_progress_handler(lambda: instructions.append(1), 1)
    own_chat(machine)
    machine.database.conn.set_progress_handler(None, 1)
    return len(instructions)


@pytest.mark.parametrize("name", HISTORIES)
def test_chat_list_takes_no_instruction_per_message_of_a_long_history(name):
    work = []
    for size in SIZES:
        with closing(ChatStateMachine.open(":memory:")) as machine:
            apply(machine, [*opening(), *HISTORIES[name](range(size))])
            work.append([instructions_of_list(machine, level) for level in ("addressed", "all")])

    # Visiting a message takes several instructions. Skipping a segment of own ones, up to a limit, takes a few dozen.
    for small, large in zip(*work, strict=True):
        assert large - small < 2 * (SIZES[1] - SIZES[0])


@pytest.mark.parametrize(
    "write",
    [alert("@all"), about(ANN, "delete", BY_BOT), commands.ForgetTexts(ANN, ANN, 0), commands.DeleteChat(ANN, TEA)],
    ids=["alert", "delete", "erase", "delete the chat"],
)
def test_work_of_an_entry_does_not_grow_with_alerts_and_replies(write):
    work = []
    for size in (20, 200):
        with closing(ChatStateMachine.open(":memory:")) as machine:
            apply(machine, [*opening(), *HISTORIES["alerts"](range(size)), *HISTORIES["replies"](range(size))])
            machine.commit()
            work.append(max(run(machine, write)))
    assert work[1] <= 1.1 * work[0]
