"""What the specification of the chat service invariants, as functions of one step; and random programs to hold them to.

A program is a list of commands in symbols (the second user, the first chat), so that it always makes sense. ``run``
carries it out and checks every invariant after every step.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st

from telegraft.harness.chat.oracle.commands import ABOUT, BY_NAME, DESCRIBE, DIRECTORY, MANAGE, entry_of, log_of
from telegraft.spec import chat as spec
from telegraft.spec.chat import LOG_TIME_STEP_MS, RETENTION_MS, TIME_SHIFT, State, Write, without_accounts

EXAMPLES = settings(
    derandomize=True, database=None, deadline=None, max_examples=100, suppress_health_check=list(HealthCheck)
)
NAMES = ("ann", "bob", "cid")
TEXTS = ("one", "two")
TXN_IDS = ("t1", "t2", "t3")
UNKNOWN_ID = 1
LAST_SLOT = 4
FIRST_STAMP_MS = 100


class Symbol(NamedTuple):
    """One step of a program; each kind of command takes what it needs from it."""

    kind: str
    actor: int
    chat: int
    txn_id: str
    text: str
    pause_ms: int


KINDS = (*BY_NAME, "ban", "join", "send", "send", "repeat", "quiet_day")
QUIET_DAY_ENTRIES = RETENTION_MS // LOG_TIME_STEP_MS
symbols = st.builds(
    Symbol,
    st.sampled_from(KINDS),
    st.integers(0, LAST_SLOT),
    st.integers(0, LAST_SLOT),
    st.sampled_from(TXN_IDS),
    st.sampled_from(TEXTS + NAMES),
    st.sampled_from((0, 0, 0, 1, 1, -2, LOG_TIME_STEP_MS, LOG_TIME_STEP_MS + 1, RETENTION_MS)),
)
programs = st.lists(symbols, min_size=4, max_size=30)
OPENING = (
    Symbol("create_user", 0, 0, "t1", "ann", 0),
    Symbol("create_user", 0, 0, "t1", "bob", 0),
    Symbol("create_chat", 0, 0, "t1", "tea", 0),
    Symbol("join", 1, 0, "t1", "", 0),
    Symbol("send", 1, 0, "t2", "one", 0),
    # Ann deletes what Bob wrote, and makes him a moderator, who tries to remove her; she removes him; he comes back.
    Symbol("send_about", 0, 0, "t6", "", 0),
    Symbol("manage", 0, 0, "t2", "b", 0),
    Symbol("manage", 1, 0, "t4", "", 0),
    Symbol("manage", 0, 0, "t5", "b", 0),
    Symbol("join", 1, 0, "t3", "", 0),
    Symbol("create_chat", 0, 0, "t2", "two", 0),
    Symbol("make_private", 0, 1, "t3", "", 0),
)


class Transition(NamedTuple):
    """One command applied."""

    before: State
    command: spec.Command
    reply: spec.Reply
    after: State


def some_id(ids: tuple[int, ...], slot: int) -> int:
    """Mostly one that was given out."""
    return UNKNOWN_ID if slot == LAST_SLOT or not ids else ids[slot % len(ids)]


def command_of(symbol: Symbol, state: State, written: list[Write], now_ms: int) -> spec.Command:
    """The symbol as a command in this state."""
    actor = some_id(tuple(u.user_id for u in state.users), symbol.actor)
    chat_id = some_id(tuple(c.chat_id for c in state.chats), symbol.chat)
    if symbol.kind == "repeat" and written:
        return written[-1 - symbol.actor % len(written)]._replace(proposed_id=now_ms << TIME_SHIFT)
    bans = ("ban", "unban")
    kinds = {"manage": MANAGE[: -len(bans)], "ban": bans, "describe": DESCRIBE}.get(symbol.kind, ABOUT)
    fields = {
        "actor": actor,
        "chat_id": chat_id,
        "txn_id": symbol.txn_id,
        "proposed_id": now_ms << TIME_SHIFT,
        "text": symbol.text,
        "kind": kinds[(symbol.actor + int(symbol.txn_id[1:])) % len(kinds)],
        "seq": 3 + symbol.actor,
        "remark": symbol.text,
        "name": symbol.text,
        "username": symbol.text,
        "after": symbol.chat - 1,
        "limit": symbol.chat,
        "user_id": some_id(tuple(u.user_id for u in state.users), symbol.chat + len(symbol.text)),
        "user_ids": (chat_id, actor, UNKNOWN_ID),
    }
    made = BY_NAME.get("manage" if symbol.kind == "ban" else symbol.kind, BY_NAME["send"]).command
    return made(**{name: fields[name] for name in made._fields if name in fields})


def resolved(program: tuple[Symbol, ...]) -> Iterator[Symbol]:
    """On a quiet day one command is repeated in each step of log time."""
    for symbol in program:
        if symbol.kind == "quiet_day":
            yield from [symbol._replace(kind="repeat", pause_ms=LOG_TIME_STEP_MS)] * QUIET_DAY_ENTRIES
        else:
            yield symbol


def run(program: tuple[Symbol, ...], invariants: tuple[Callable[[Transition], None], ...]) -> list[Transition]:
    """Run a program from the beginning and hold every step against the invariants."""
    state, now_ms = spec.initial(), FIRST_STAMP_MS
    written: list[Write] = []
    steps = []
    for symbol in resolved(program):
        now_ms = max(now_ms + symbol.pause_ms, 1)
        command = command_of(symbol, state, written, now_ms)
        after, reply = without_accounts.apply(state, command)
        step = Transition(state, command, reply, after)
        for invariant in invariants:
            invariant(step)
        steps.append(step)
        state = after
        if isinstance(command, Write):
            written.append(command)
    return steps


def effects(state: State) -> tuple[object, ...]:
    """All of the state that a rejected or repeated command must leave alone."""
    return state.users, state.chats, state.last_id


def same(one: object, other: object) -> bool:
    """Equal in type and value: tuples of different types may be equal."""
    return type(one) is type(other) and one == other


def is_repeated(step: Transition) -> bool:
    """Whether the reply was given before and only looked up."""
    if not isinstance(step.command, Write):
        return False
    scope = spec.scope_of(step.command)
    kept = [a for a in step.before.responses if a.scope == scope and a in step.after.responses]
    reused = isinstance(step.reply, spec.Rejected) and step.reply.reason == "transaction-reused"
    return bool(kept) and not reused


# --- the invariants ----------------------------------------------------------------------------------------------


def sequence_numbers_are_dense(step: Transition) -> None:
    for chat in step.after.chats:
        assert [m.seq for m in chat.messages] == list(range(1, len(chat.messages) + 1))


def logs_only_grow(step: Transition) -> None:
    for old in step.before.chats:
        new = spec.chat_of(step.after, old.chat_id)
        for before, after in zip(old.messages, new.messages, strict=False):
            assert after in (before, before._replace(text=spec.without_text(before.kind, before.text)))
            assert after == before or step.command.kind == "delete"  # type: ignore[union-attr]
        added = [message.kind for message in new.messages[old.as_of :]]
        assert len(added) <= 1 or added == ["remove", "ban"]


def a_deleted_text_is_gone(step: Transition) -> None:
    for chat in step.after.chats:
        for deletion in chat.messages:
            if deletion.kind == "delete":
                number = deletion.text.split()[0]
                emptied = [chat.messages[int(number) - 1]]
                emptied += [
                    m for m in chat.messages[: deletion.seq] if m.kind == "edit" and m.text.split()[0] == number
                ]
                assert all(m.text == spec.without_text(m.kind, m.text) for m in emptied)


def ids_are_unique_and_grow(step: Transition) -> None:
    users = [u.user_id for u in step.after.users]
    messages = [m.message_id for c in step.after.chats for m in c.messages]
    assert len(set(users + messages)) == len(users + messages)
    assert all(0 < i <= step.after.last_id for i in users + messages)
    for chat in step.after.chats:
        ids = [m.message_id for m in chat.messages]
        assert ids == sorted(ids)
        assert chat.chat_id == ids[0]
    new = set(users + messages) - {u.user_id for u in step.before.users}
    new -= {m.message_id for c in step.before.chats for m in c.messages}
    assert all(i > step.before.last_id for i in new)


def as_of_is_the_length_of_the_log(step: Transition) -> None:
    """For a reply that was decided now, rejections included; a repeated answer tells of the past."""
    command, reply = step.command, step.reply
    length = len(step.after.users)
    if isinstance(reply, spec.ChatCreated):
        length = 1
    elif log_of(command) != DIRECTORY:
        length = spec.chat_of(step.after, log_of(command)).as_of
    if is_repeated(step):
        assert reply.as_of <= length
    else:
        assert reply.as_of == length


def membership_follows_from_the_log(step: Transition) -> None:
    for chat in step.after.chats:
        members: set[int] = set()
        for message in chat.messages:
            if message.kind in ("create", "join"):
                assert message.author not in members
                members.add(message.author)
            elif message.kind == "direct":
                members = {message.author, int(message.text)}
            elif message.kind == "decline":
                assert message.author not in members
            else:
                assert message.author in members, "only members write and leave"
                if (gone := spec.departing_user(message)) is not None:
                    members.remove(gone)
        assert chat.members == members


def only_those_with_a_role_rule_others(step: Transition) -> None:
    """The owner is there for good, a moderator is a member, and both got their roles from an owner."""
    for chat in step.after.chats:
        owner = chat.messages[0].author if chat.messages[0].kind == "create" else 0
        moderators: set[int] = set()
        for message in chat.messages:
            if message.kind not in MANAGE:
                assert message.kind != "private" or message.author in {owner, *moderators}
                moderators.discard(spec.departing_user(message) or 0)
                continue
            user = int(message.text)
            assert user not in {owner, message.author}
            assert message.author == owner or (message.author in moderators and user not in moderators)
            moderators.discard(user)
            if message.kind in spec.ROLES:
                assert message.author == owner
                owner = user if message.kind == "owner" else owner
                moderators |= {user} if message.kind == "moderator" else set()
        assert (chat.owner, chat.moderators) == (owner, moderators)
        assert moderators <= chat.members
        assert chat.guests is None or not owner or owner in chat.guests


def two_people_have_one_direct_chat_for_good(step: Transition) -> None:
    direct = {chat.chat_id: chat.members for chat in step.after.chats if chat.messages[0].kind == "direct"}
    assert len(set(direct.values())) == len(direct)
    for chat in step.after.chats:
        if chat.chat_id in direct:
            assert chat.members == {chat.messages[0].author, int(chat.messages[0].text)}
            assert {message.kind for message in chat.messages[1:]} <= {"text", *ABOUT}
    for user in step.after.users:
        listed = spec.query(step.after, spec.ListChats(user.user_id))
        assert isinstance(listed, spec.Chats)
        for item in listed.items:
            people = {user.user_id, item.user_id}
            assert people == direct[item.chat_id] if item.user_id else item.chat_id not in direct


def a_chat_is_called_as_it_was_called_last(step: Transition) -> None:
    for chat in step.after.chats:
        explanation = {"name": chat.messages[0].text if chat.messages[0].kind == "create" else "", "topic": ""}
        for message in chat.messages:
            if message.kind in explanation:
                assert message.text != explanation[message.kind]
                explanation[message.kind] = message.text
        assert explanation == {"name": chat.name, "topic": chat.topic}


def a_rejection_has_no_effect(step: Transition) -> None:
    if isinstance(step.reply, spec.Rejected | spec.Unchanged):
        assert effects(step.after) == effects(step.before)
    if isinstance(step.reply, spec.Rejected):
        assert step.reply.reason in spec.REASONS


def a_query_changes_nothing(step: Transition) -> None:
    if not isinstance(step.command, Write):
        assert step.after == step.before


def log_time_never_goes_back(step: Transition) -> None:
    assert step.after.time_ms >= step.before.time_ms
    times = [a.time_ms for a in step.after.responses]
    assert times == sorted(times)
    assert all(step.after.time_ms - RETENTION_MS <= time_ms <= step.after.time_ms for time_ms in times)
    scopes = [a.scope for a in step.after.responses]
    assert len(set(scopes)) == len(scopes)


def log_time_counts_what_passes(step: Transition) -> None:
    """To the millisecond while it passes between commands; what is more than a step counts as one."""
    passed_ms = step.after.stamp_ms - step.before.stamp_ms
    assert step.after.time_ms - step.before.time_ms == min(passed_ms, LOG_TIME_STEP_MS)
    if isinstance(step.command, Write):
        assert step.after.stamp_ms == max(step.before.stamp_ms, step.command.proposed_id >> TIME_SHIFT)


def no_clock_takes_more_than_a_step_from_the_retention(step: Transition) -> None:
    """Whatever a command's stamp shows, it leaves every answer that is younger than the retention less one step."""
    young = [a for a in step.before.responses if step.before.time_ms - a.time_ms <= RETENTION_MS - LOG_TIME_STEP_MS]
    for stamp_ms in (step.before.stamp_ms + RETENTION_MS, step.before.stamp_ms + 100 * 365 * RETENTION_MS):
        state, _ = without_accounts.apply(step.before, spec.CreateUser("t9", "eve", stamp_ms << TIME_SHIFT))
        assert set(young) <= set(state.responses)


def a_retry_gets_the_stored_response(step: Transition) -> None:
    """Every answer in the table, rejections included, is given again at any stamp that does not expire it."""
    for answer in step.after.responses:
        left_ms = answer.time_ms + RETENTION_MS - step.after.time_ms
        latest_ms = step.after.stamp_ms + (left_ms if left_ms < LOG_TIME_STEP_MS else RETENTION_MS)
        for stamp_ms in (0, step.after.stamp_ms, latest_ms):
            retry = answer.command._replace(proposed_id=stamp_ms << TIME_SHIFT)
            state, reply = without_accounts.apply(step.after, retry)
            assert (type(reply), reply) == (type(answer.reply), answer.reply)
            assert effects(state) == effects(step.after)
            assert answer in state.responses


def what_was_answered_is_remembered(step: Transition) -> None:
    """Right after a writing command its answer stands in the table, unless the id belonged to another body."""
    if not isinstance(step.command, Write):
        return
    if isinstance(step.reply, spec.Rejected) and step.reply.reason == "transaction-reused":
        first = [a for a in step.before.responses if a.scope == spec.scope_of(step.command)]
        assert first
        assert not same(first[0].command, step.command._replace(proposed_id=0))
        return
    given = [a for a in step.after.responses if a.scope == spec.scope_of(step.command)]
    assert [a.reply for a in given] == [step.reply]
    assert same(given[0].command, step.command._replace(proposed_id=0))


def a_write_says_what_it_did(step: Transition) -> None:
    if not isinstance(step.reply, spec.Posted) or effects(step.after) == effects(step.before):
        return
    left = entry_of(step.command, step.reply.seq, step.reply.message_id)
    if left.kind == "remove" and int(left.text) not in spec.chat_of(step.before, log_of(step.command)).members:
        left = left._replace(kind="uninvite")
    assert spec.chat_of(step.after, log_of(step.command)).messages[-1] == left


def reads_show_the_log(step: Transition) -> None:
    """``after`` and ``limit`` cut a piece out of the log; following the last seq reads all of it, each once."""
    for chat in step.after.chats:
        for reader in sorted(chat.members):
            for limit in (1, 2, chat.as_of + 1):
                seen: tuple[spec.Message, ...] = ()
                while True:
                    after = seen[-1].seq if seen else 0
                    page = spec.query(step.after, spec.ReadMessages(reader, chat.chat_id, after, limit))
                    assert isinstance(page, spec.Messages)
                    assert page.as_of == chat.as_of
                    assert len(page.items) <= limit
                    if not page.items:
                        break
                    seen += page.items
                assert seen == chat.messages
            assert spec.query(step.after, spec.ListMembers(reader, chat.chat_id)) == spec.Members(
                tuple(sorted(chat.members)), chat.as_of
            )
    for user in step.after.users:
        mine = tuple(spec.summary_for(user.user_id, c) for c in step.after.chats if user.user_id in c.members)
        assert spec.query(step.after, spec.ListChats(user.user_id)) == spec.Chats(mine, len(step.after.users))


def pages_show_the_whole_list(step: Transition) -> None:
    for user in step.after.users:
        whole = spec.query(step.after, spec.ListChats(user.user_id))
        seen: tuple[spec.ChatSummary, ...] = ()
        while True:
            page = spec.query(step.after, spec.ListChats(user.user_id, spec.Page(seen[-1].chat_id if seen else 0, 1)))
            assert isinstance(page, spec.Chats)
            assert len(page.items) <= 1
            if not page.items:
                break
            seen += page.items
        assert spec.Chats(seen, len(step.after.users)) == whole


def every_user_is_found_by_id_and_by_name(step: Transition) -> None:
    users = step.after.users
    everybody = tuple(user.user_id for user in users)
    for user in users:
        found = spec.Users((user,), len(users))
        assert spec.query(step.after, spec.FindUser(user.username)) == found
        assert spec.query(step.after, spec.LookUpUsers(user.user_id, (UNKNOWN_ID, user.user_id))) == found
        assert spec.query(step.after, spec.LookUpUsers(user.user_id, everybody[::-1] * 2)) == spec.Users(
            users, len(users)
        )
    assert spec.query(step.after, spec.FindUser("nobody")) == spec.Users((), len(users))


def values_are_pure_and_hashable(step: Transition) -> None:
    assert hash(step.after) == hash(step.after._replace())
    assert hash(step.reply) is not None
    assert without_accounts.apply(step.before, step.command) == (step.after, step.reply)


INVARIANTS = (
    sequence_numbers_are_dense,
    logs_only_grow,
    a_deleted_text_is_gone,
    ids_are_unique_and_grow,
    as_of_is_the_length_of_the_log,
    membership_follows_from_the_log,
    only_those_with_a_role_rule_others,
    two_people_have_one_direct_chat_for_good,
    a_chat_is_called_as_it_was_called_last,
    a_rejection_has_no_effect,
    a_query_changes_nothing,
    log_time_never_goes_back,
    log_time_counts_what_passes,
    no_clock_takes_more_than_a_step_from_the_retention,
    a_retry_gets_the_stored_response,
    what_was_answered_is_remembered,
    a_write_says_what_it_did,
    reads_show_the_log,
    pages_show_the_whole_list,
    every_user_is_found_by_id_and_by_name,
    values_are_pure_and_hashable,
)
