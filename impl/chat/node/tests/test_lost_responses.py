"""A follower loses the leader's response to a write, and the state changes before it can repeat the write."""

from itertools import product

import pytest
import trio

from telegraft.impl.node.service import OutcomeUnknown
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.replayed_log import ReplayedLog
from telegraft.impl.node.tests.scripted_cluster import QUIET, direct
from telegraft.impl.transport.framing import ForwardReply
from telegraft.model_checks.conformance.chat_lockstep import to_impl, to_spec
from telegraft.spec.chat import CreateChat, Rejected, Send
from telegraft.spec.chat.account_types import DeleteChat, EndSession, InSession, LogIn, UseSession
from telegraft.spec.chat.user_views import SetProfile

WRITES = {
    "message": lambda user, session, chat: [Send(user, chat, "a", "tea")],
    "batch": lambda user, session, chat: [Send(user, chat, "a", "tea"), Send(user, chat, "b", "tea")],
    "rejected message": lambda user, session, chat: [Send(user, 1, str(chat), "tea")],
    "profile": lambda user, session, chat: [SetProfile(user, "earlier", "")],
    "deletion": lambda user, session, chat: [DeleteChat(user, chat)],
    "use of the session": lambda user, session, chat: [UseSession(session)],
}
"""Writes with a transaction id, one that a later write can undo, and some that none can."""


def visible(state):
    return state.chat.chats, state.personal, [session.session_id for session in state.sessions]


async def write_without_response(leader, follower, writes, change):
    before = leader.node.status().last_index
    is_lost = trio.Event()

    def drop_response(message):
        if not isinstance(message, ForwardReply) or leader.node.status().commit_index == before:
            return direct(message)
        is_lost.set()
        return []

    async def interfere():
        with trio.fail_after(2):
            await is_lost.wait()
        leader.route = direct
        await leader.execute(change)
        follower.raft.on_loss(leader.node_id)

    leader.route = drop_response
    async with trio.open_nursery() as nursery:
        nursery.start_soon(interfere)
        if len(writes) == 1:
            return [await follower.execute(*writes)]
        return await follower.node.execute_many(writes, timeout_s=2.0)


@pytest.mark.long
async def test_client_learns_the_first_outcome_or_none_and_a_repetition_changes_nothing(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2, logs_in=True, **QUIET) as chat:
        leader, follower = await chat.cluster.by_role()
        user = chat.user
        for name, logs_out in product(WRITES, (False, True)):
            case = f"{name}, logs out: {logs_out}"
            session = (await leader.execute(to_impl(LogIn(user, "hash", case, "")))).session_id
            chat_id = (await leader.execute(to_impl(CreateChat(user, case, "tea")))).chat_id
            requests = WRITES[name](user, session, chat_id)
            writes = [to_impl(InSession(session, request)) for request in requests]
            change = EndSession(user, session) if logs_out else SetProfile(user, "later", "")

            index = leader.node.status().last_index + 1
            outcomes = await write_without_response(leader, follower, writes, to_impl(change))
            log = ReplayedLog(leader)
            assert visible(log.state) == visible(log.states[index + 1]), case
            if all(isinstance(outcome, OutcomeUnknown) for outcome in outcomes):
                assert logs_out or not hasattr(requests[0], "txn_id"), f"{case}: the response is stored"
                assert all(isinstance(reply, Rejected) for reply in log.replies.get(index + 2, ())), case
            else:
                assert [*map(to_spec, outcomes)] == log.replies[index], case
