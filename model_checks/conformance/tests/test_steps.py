"""Commands with a step limit, in lockstep with the specification, which every step is compared with."""

import pytest

from telegraft.impl.chat.tests.logs import stamp
from telegraft.model_checks.conformance.tests.crowd import USERS, Crowd
from telegraft.spec import chat as spec
from telegraft.spec.chat import account_types, user_views
from telegraft.spec.chat.account_types import CloseAccount, DeleteChat, Done, DoneInPart, ForgetTexts

pytestmark = pytest.mark.long


LIMITS = pytest.mark.parametrize("limit", [1, 2, 5, 11])


@pytest.fixture
def crowd(limit):
    both = Crowd(limit)
    yield both
    both.end()


def outcome(crowd):
    """The state, without the order of the stored responses."""
    state = crowd.lockstep.state
    return state._replace(chat=state.chat._replace(responses=frozenset(one.scope for one in state.chat.responses)))


JOBS = {
    "close": lambda c: CloseAccount(c.ann, c.ann, ""),
    "chat": lambda c: DeleteChat(c.ann, c.tea),
    "texts": lambda c: ForgetTexts(c.ann, c.ann, 0),
    "message": lambda c: spec.SendAbout(c.ann, c.tea, "delete", "delete", c.seq, ""),
}


@LIMITS
@pytest.mark.parametrize("job", JOBS)
def test_the_steps_end_in_the_state_that_one_entry_gives(crowd, job):
    at_once = Crowd(0)
    assert crowd.repeat(JOBS[job](crowd)) == at_once.do(JOBS[job](at_once))
    assert outcome(crowd) == outcome(at_once)
    at_once.end()


@LIMITS
def test_an_account_leaves_the_chats_that_it_joins_while_it_is_being_closed(crowd):
    rejoin = spec.Join(crowd.ann, crowd.tea, "again")
    assert crowd.repeat(JOBS["close"](crowd), rejoin, spec.CreateChat(crowd.ann, "late", "late")) == Done()
    assert not any(crowd.ann in chat.members for chat in crowd.lockstep.state.chat.chats if chat.owner)


@pytest.mark.parametrize("limit", [2])
@pytest.mark.parametrize("hours", [3, 24, 26])
def test_the_responses_for_a_name_are_deleted_by_period_whichever_have_expired(crowd, hours):
    for hour in range(1, hours + 1):
        for number in range(3 if hour < 4 else 1):
            txn_id = f"{99 - hour}-{9 - number}"
            crowd.do(spec.CreateUser(txn_id, "u0", stamp(hour * 3_600_000 + number)))
    assert crowd.repeat(JOBS["close"](crowd)) == Done()


@LIMITS
@pytest.mark.parametrize("is_private", [False, True])
def test_members_go_on_while_their_chat_is_being_deleted(crowd, is_private):
    last, tea = crowd.users[-1], crowd.tea
    if is_private:
        crowd.do(spec.MakePrivate(crowd.ann, tea, "p"))
    between = (
        spec.Leave(last, tea, "a"),
        spec.Join(last, tea, "b"),
        spec.Invite(last, tea, "c", crowd.ann),
        spec.Join(crowd.ann, tea, "d"),
        spec.Send(last, tea, "e", "still here, @u1"),
    )
    assert crowd.repeat(JOBS["chat"](crowd), *between) == Done()
    connection = crowd.lockstep.machine.database.conn
    for table in ("members", "guests", "implicit_guests", "roles", "markers", "mentions", "messages", "chats"):
        assert connection.execute(f"SELECT * FROM {table} WHERE chat_id = ?", (tea,)).fetchall() == []


@pytest.mark.parametrize("limit", [1])
def test_both_users_leave_a_direct_chat_in_its_first_step(crowd):
    direct = crowd.chat(3)
    crowd.do(spec.Send(crowd.bob, direct, "t", "hello"))
    crowd.do(account_types.ResetPassword(crowd.ann, crowd.ann, "one"))
    session = crowd.do(account_types.LogIn(crowd.ann, "one", "secret", "")).session_id
    crowd.do(account_types.SetAdministrator(crowd.ann, crowd.ann, True))
    assert crowd.repeat(account_types.InSession(session, DeleteChat(crowd.ann, direct))) == Done()


@pytest.mark.parametrize("limit", [1, USERS])
def test_under_earlier_rules_the_members_of_a_chat_that_was_made_private_may_rejoin(crowd):
    _, bob, cid, dan, *_ = crowd.users
    crowd.do(spec.Leave(dan, crowd.tea, "early"))
    crowd.do(spec.MakePrivate(crowd.ann, crowd.tea, "p"))
    crowd.move_to_another_replica()
    crowd.do(spec.Leave(bob, crowd.tea, "leave"))
    crowd.do(spec.Manage(crowd.ann, crowd.tea, "remove", "remove", cid))
    crowd.lockstep.compare_states()
    assert crowd.do(spec.Join(bob, crowd.tea, "today")).reason == "not-invited"
    crowd.lockstep.rules_version = spec.RULES_V7
    replies = [crowd.do(spec.Join(user, crowd.tea, "again")) for user in (bob, cid, dan)]
    assert [type(reply) for reply in replies] == [spec.Posted, spec.Rejected, spec.Rejected]


@pytest.mark.parametrize("limit", [2])
def test_a_message_reads_the_same_until_it_is_deleted_and_a_retry_gets_the_stored_response(crowd):
    assert crowd.do(JOBS["message"](crowd)) == DoneInPart(0)
    (message,) = crowd.lockstep.ask(user_views.ReadAround(crowd.bob, crowd.tea, crowd.seq, 1)).items
    assert message.text == "edit 12"
    assert crowd.repeat(JOBS["message"](crowd)) == crowd.do(JOBS["message"](crowd))
