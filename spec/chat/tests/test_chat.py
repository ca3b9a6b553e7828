"""The chat specification: invariants over random programs, and example scenarios."""

from collections.abc import Iterator

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

from telegraft.harness.chat.oracle.commands import COMMANDS
from telegraft.model_checks.mutants import Bug, injected
from telegraft.model_checks.mutants.chat import CHAT_BUGS
from telegraft.spec import chat as spec
from telegraft.spec.chat import (
    LOG_TIME_STEP_MS,
    RETENTION_MS,
    TIME_SHIFT,
    Command,
    CreateChat,
    CreateUser,
    Join,
    Leave,
    Messages,
    Posted,
    ReadMessages,
    Rejected,
    Reply,
    Send,
    State,
    Unchanged,
    UserCreated,
    Write,
    initial,
    without_accounts,
)
from telegraft.spec.chat.tests.chat_invariants import EXAMPLES, INVARIANTS, OPENING, Symbol, effects, programs, run

RARE_OUTCOMES = [
    Symbol("send_about", 0, 0, "t1", "one", 0),  # not-the-author
    Symbol("send_about", 1, 0, "t6", "one", 0),  # no-such-message
    Symbol("join", 1, 1, "t1", "", 0),  # not-invited
    Symbol("manage", 0, 1, "t7", "", 0),  # no-such-member
    Symbol("open_direct", 1, 0, "t1", "", 0),
    Symbol("open_direct", 1, 0, "t2", "", 0),  # ChatFound
    Symbol("open_direct", 1, 4, "t3", "", 0),  # no-such-user
    Symbol("ban", 0, 0, "t8", "b", 0),
    Symbol("join", 1, 0, "t8", "", 0),  # banned
    Symbol("create_user", 0, 0, "t2", "ann", 0),  # username-taken
]
"""Reaches the outcomes that random programs often miss."""


def test_invariants_hold_for_rare_outcomes() -> None:
    program = (*OPENING, *RARE_OUTCOMES)
    replies = [step.reply for step in run(program, INVARIANTS)]
    assert "banned" in [reply.reason for reply in replies if isinstance(reply, Rejected)]


@pytest.mark.long
def test_every_invariant_holds() -> None:
    outcomes: set[str] = set()

    @EXAMPLES
    @given(programs)
    @example(RARE_OUTCOMES)
    def keeps_them(program: list[Symbol]) -> None:
        for step in run((*OPENING, *program), INVARIANTS):
            outcomes.add(step.reply.reason if isinstance(step.reply, Rejected) else type(step.reply).__name__)

    keeps_them()
    wanted = {
        *(reason for info in COMMANDS for reason in info.rejections),
        "UserCreated",
        "ChatCreated",
        "ChatFound",
        "Posted",
        "Unchanged",
        "Messages",
        "Members",
        "Chats",
        "Users",
    }
    assert outcomes == wanted, "some outcome was never reached: the invariants say nothing about it"


@pytest.mark.long
@pytest.mark.parametrize("bug", CHAT_BUGS, ids=[bug.name for bug in CHAT_BUGS])
def test_an_injected_bug_breaks_an_invariant(bug: Bug) -> None:
    @settings(EXAMPLES, phases=[Phase.generate], report_multiple_bugs=False)  # any failure will do
    @given(programs)
    def keeps_them(program: list[Symbol]) -> None:
        run((*OPENING, *program), INVARIANTS)

    with injected(bug), pytest.raises(AssertionError):
        keeps_them()


@pytest.mark.long
@settings(EXAMPLES, max_examples=100)
@given(programs, st.data())
def test_a_command_may_be_repeated_at_any_later_point_within_the_retention(
    program: list[Symbol], data: st.DataObject
) -> None:
    """Not only from the table: whatever the commands in between were, a repetition changes nothing but log time."""
    steps = run((*OPENING, *program), ())
    writes = [n for n, step in enumerate(steps) if isinstance(step.command, Write)]
    first = data.draw(st.sampled_from(writes), label="the command")
    later = data.draw(st.integers(first, len(steps) - 1), label="repeated after")
    command, state = steps[first].command, steps[later].after
    assert isinstance(command, Write)
    if state.time_ms - steps[first].after.time_ms > RETENTION_MS:
        return
    again, reply = without_accounts.apply(state, command._replace(proposed_id=state.stamp_ms << TIME_SHIFT))
    scopes_before = {spec.scope_of(s.command) for s in steps[:first] if isinstance(s.command, Write)}
    if spec.scope_of(command) in scopes_before:
        return
    assert reply == steps[first].reply
    assert effects(again) == effects(state)


# --- by hand -----------------------------------------------------------------------------------------------------


def applied_commands(*commands: Command) -> tuple[State, list[Reply]]:
    state, replies = initial(), []
    for command in commands:
        state, reply = without_accounts.apply(state, command)
        replies.append(reply)
    return state, replies


ANN, TEA = 1, 2
ANN_HAS_TEA = (CreateUser("t", "ann"), CreateChat(ANN, "t", "tea"))


def test_typical_conversation_gets_the_expected_replies() -> None:
    state, replies = applied_commands(
        *ANN_HAS_TEA,
        CreateUser("t", "bob"),
        Send(3, TEA, "s1", "hello?"),
        Join(3, TEA, "j"),
        Send(3, TEA, "s2", "hello!"),
        Join(3, TEA, "j2"),
        Leave(3, TEA, "l"),
    )
    assert replies == [
        UserCreated(1, 1),
        spec.ChatCreated(2, 1),
        UserCreated(3, 2),
        Rejected("not-a-member", 1),
        Posted(2, 4, 2),
        Posted(3, 5, 3),
        Unchanged(3),
        Posted(4, 6, 4),
    ]
    assert [m.kind for m in state.chats[0].messages] == ["create", "join", "text", "leave"]


def test_a_user_who_may_not_read_a_chat_does_not_learn_its_length() -> None:
    """A former member knows of the messages up to its leave, other users of none; repeating a command tells no more."""
    bob, cid, nobody = 3, 4, 99
    state, _ = applied_commands(
        *ANN_HAS_TEA,
        CreateUser("t", "bob"),
        CreateUser("t", "cid"),
        Join(bob, TEA, "j"),
        Send(bob, TEA, "s", "hello"),
        Leave(bob, TEA, "l"),
        Send(ANN, TEA, "s", "he has gone"),
    )
    for actor, known in ((bob, 4), (cid, 0), (nobody, 0)):
        asked = (
            Leave(actor, TEA, "a"),
            Join(actor, TEA, "a"),  # as another command under a used id
            Leave(actor, TEA, "a"),
            Send(actor, TEA, "b", "let me in"),
            ReadMessages(actor, TEA, 0, 1),
            spec.ListMembers(actor, TEA),
        )
        for command in asked:
            state, reply = without_accounts.apply(state, command)
            assert isinstance(reply, Rejected | Unchanged)
            assert reply.as_of == 5
            assert spec.visible_reply(state, command, reply).as_of == known
    again = Join(ANN, TEA, "again")
    state, reply = without_accounts.apply(state, again)
    assert spec.visible_reply(state, again, reply) == reply == Unchanged(5)


def test_the_stored_response_is_returned_although_the_state_has_changed() -> None:
    send = Send(3, TEA, "s", "hello")
    _, replies = applied_commands(*ANN_HAS_TEA, CreateUser("t", "bob"), send, Join(3, TEA, "j"), send)
    assert replies[-1] == replies[3] == Rejected("not-a-member", 1)


def test_a_leave_is_not_a_retry_of_a_join() -> None:
    _, replies = applied_commands(*ANN_HAS_TEA, Join(ANN, TEA, "m"), Leave(ANN, TEA, "m"), Leave(ANN, TEA, "n"))
    assert replies[2:] == [Unchanged(1), Rejected("transaction-reused", 1), Posted(2, 3, 2)]


def test_a_stored_response_expires_one_millisecond_after_the_retention() -> None:
    _, replies = applied_commands(*ANN_HAS_TEA, tick(7), *hourly(7), tick(7 + RETENTION_MS), tick(8 + RETENTION_MS))
    assert isinstance(replies[2], Posted)
    assert replies[-2] == replies[2]
    assert replies[-1] == Posted(3, (8 + RETENTION_MS) << TIME_SHIFT, 3)


def test_a_leader_whose_clock_is_a_day_ahead_expires_no_response() -> None:
    century_ms = 100 * 365 * RETENTION_MS
    for ahead_ms in (RETENTION_MS + 1, century_ms):
        wrong = (Send(ANN, TEA, f"w{n}", "", (7 + ahead_ms + n) << TIME_SHIFT) for n in range(100))
        state, replies = applied_commands(*ANN_HAS_TEA, tick(7), *wrong, tick(8 + ahead_ms), tick(9))
        assert replies[-2:] == [replies[2]] * 2
        assert state.time_ms == 7 + LOG_TIME_STEP_MS + 99


def test_a_step_of_log_time_is_lost_for_each_clock_that_is_further_ahead() -> None:
    days = [tick(8 + n * RETENTION_MS) for n in range(1, 26)]
    _, replies = applied_commands(*ANN_HAS_TEA, tick(7), *days)
    assert replies[2:-1] == [replies[2]] * 25
    assert replies[-1] != replies[2]


def tick(time_ms: int) -> Send:
    return Send(ANN, TEA, "s", "tick", time_ms << TIME_SHIFT)


def hourly(after_ms: int) -> Iterator[Send]:
    """A quiet day: a message in each step of log time."""
    for n in range(1, RETENTION_MS // LOG_TIME_STEP_MS):
        yield Send(0, TEA, f"quiet {n}", "", (after_ms + n * LOG_TIME_STEP_MS) << TIME_SHIFT)


def test_ids_follow_the_stamp_but_never_go_back() -> None:
    _, replies = applied_commands(*ANN_HAS_TEA, Send(ANN, TEA, "a", "", 900), Send(ANN, TEA, "b", "", 5))
    assert replies[2:] == [Posted(2, 900, 2), Posted(3, 901, 3)]


@pytest.mark.parametrize(
    ("after", "limit", "seqs"), [(0, 9, [1, 2, 3]), (1, 1, [2]), (3, 5, []), (-4, 2, [1, 2]), (0, 0, []), (0, -1, [])]
)
def test_read_returns_the_page_after_a_position_up_to_the_limit(after: int, limit: int, seqs: list[int]) -> None:
    state, _ = applied_commands(*ANN_HAS_TEA, Send(ANN, TEA, "a", ""), Send(ANN, TEA, "b", ""))
    page = spec.query(state, ReadMessages(ANN, TEA, after, limit))
    assert isinstance(page, Messages)
    assert [m.seq for m in page.items] == seqs
    assert page.as_of == 3


def test_a_chat_that_stays_is_on_one_page_although_others_are_left_in_between() -> None:
    state, _ = applied_commands(*ANN_HAS_TEA, *(CreateChat(ANN, name, name) for name in ("cocoa", "coffee", "water")))
    first = spec.query(state, spec.ListChats(ANN, spec.Page(0, 2)))
    assert isinstance(first, spec.Chats)
    assert [chat.name for chat in first.items] == ["tea", "cocoa"]
    for chat in first.items:
        state, _ = without_accounts.apply(state, Leave(ANN, chat.chat_id, "l"))
    second = spec.query(state, spec.ListChats(ANN, spec.Page(first.items[-1].chat_id, 2)))
    assert isinstance(second, spec.Chats)
    assert [chat.name for chat in second.items] == ["coffee", "water"]


def test_the_same_transaction_id_is_free_in_another_scope() -> None:
    _, replies = applied_commands(
        *ANN_HAS_TEA, CreateChat(ANN, "u", "coffee"), Send(ANN, TEA, "t", "a"), Send(ANN, 3, "t", "b")
    )
    assert [type(reply) for reply in replies[2:]] == [spec.ChatCreated, Posted, Posted]


def test_a_command_on_an_unknown_chat_does_not_use_up_the_transaction_of_a_creation() -> None:
    _, replies = applied_commands(*ANN_HAS_TEA, Send(ANN, 0, "u", "a"), CreateChat(ANN, "u", "coffee"))
    assert [type(reply) for reply in replies[2:]] == [spec.Rejected, spec.ChatCreated]


def test_post_with_members_replaces_those_of_the_chat() -> None:
    state, _ = applied_commands(*ANN_HAS_TEA)
    chat = spec.chat_of(state, TEA)
    state, _ = spec.post(state, chat, TEA + 1, "leave", Leave(ANN, TEA, "l"), "", members=frozenset())
    assert spec.chat_of(state, TEA).members == frozenset()
