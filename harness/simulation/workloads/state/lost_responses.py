"""Loses the leader's response to a forwarded write, and changes the state before the follower can repeat the write.

The client must then learn what the first attempt did, or that this is unknown, and a repetition must change nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import islice, product
from typing import Any, NamedTuple

import trio

from harness.randomness import deck
from harness.simulation.workloads.state.bare_nodes import direct, eventually
from harness.simulation.workloads.state.chat_voter import TIMEOUT_S, ChatVoter
from harness.simulation.workloads.state.verdict import Steps, require, require_equal
from harness.simulation.workloads.workload import Workload
from impl.node.service import OutcomeUnknown
from impl.transport.framing import ForwardReply, WireMessage
from spec import chat
from spec.chat import account_types as account
from spec.chat import user_views

VOTERS = (7, 8)
ELECTION_S = 60.0

OUTCOME = "wrong-outcome"


class _Scene(NamedTuple):
    user: int
    session: int
    chat_id: int
    txn_id: str

    def send(self, suffix: str = "") -> chat.Send:
        return chat.Send(self.user, self.chat_id, self.txn_id + suffix, "tea")


WRITES: dict[str, Callable[[_Scene], Sequence[account.Request]]] = {
    "message": lambda scene: [scene.send()],
    "batch": lambda scene: [scene.send("a"), scene.send("b")],
    "rejected message": lambda scene: [scene.send()._replace(chat_id=1)],
    "profile": lambda scene: [user_views.SetProfile(scene.user, scene.txn_id, "")],
    "deletion": lambda scene: [account.DeleteChat(scene.user, scene.chat_id)],
    "use of the session": lambda scene: [account.UseSession(scene.session)],
}
"""Writes with a transaction id, one that a later write can undo, and some that none can."""

CHANGES: dict[str, Callable[[_Scene], account.Request]] = {
    "profile": lambda scene: user_views.SetProfile(scene.user, "later", ""),
    "logout": lambda scene: account.EndSession(scene.user, scene.session),
}

CASES = tuple(product(WRITES.values(), CHANGES.values()))


def _visible(state: account.State) -> object:
    return state.chat.chats, state.personal, [session.session_id for session in state.sessions]


async def _outcomes(node: ChatVoter, writes: list[Any]) -> list[Any]:
    if len(writes) > 1:
        return await node.write_many(writes)
    try:
        return [await node.execute(*writes)]
    except OutcomeUnknown as unknown:
        return [unknown]


async def _lose_response(leader: ChatVoter, follower: ChatVoter, writes: list[Any], change: account.Request) -> None:
    history = leader.history
    first_index = history.last_index + 1
    is_lost = trio.Event()

    def drop_response(message: WireMessage) -> Sequence[tuple[float, WireMessage]]:
        if not isinstance(message, ForwardReply) or history.last_index < first_index:
            return direct(message)
        is_lost.set()
        return []

    async def interfere() -> None:
        with trio.fail_after(TIMEOUT_S):
            await is_lost.wait()
        leader.route = direct
        await leader.do(change)
        follower.notice_loss(leader.node_id)

    what = " and ".join(type(write.command).__name__ for write in writes)
    leader.steps.note(f"the response to {what} is lost, and {type(change).__name__} follows")
    leader.route = drop_response
    async with trio.open_nursery() as nursery:
        nursery.start_soon(interfere)
        outcomes = await _outcomes(follower, writes)

    is_unchanged = _visible(history.states[-1]) == _visible(history.states[first_index + 1])
    require(is_unchanged, "wrong-retry", f"{follower} repeats {what}, which takes effect again")

    if all(isinstance(outcome, OutcomeUnknown) for outcome in outcomes):
        is_stored = hasattr(writes[0].command, "txn_id") and not isinstance(change, account.EndSession)
        has_succeeded = history.last_index > first_index + 1 and not isinstance(history.replies[-1][0], chat.Rejected)
        require(not is_stored, OUTCOME, f"{follower} calls {what} unknown, although its response is stored")
        require(not has_succeeded, OUTCOME, f"{follower} calls {what} unknown, although its repetition has succeeded")
    else:
        require_equal(OUTCOME, f"the outcome of {what} after a lost response", outcomes, history.replies[first_index])


async def run(workload: Workload) -> None:
    steps = Steps(workload)
    with steps.judging():
        async with trio.open_nursery() as nursery:
            nodes = [ChatVoter(workload, steps, nursery, node_id, VOTERS) for node_id in VOTERS]
            for node in nodes:
                node.peers = {peer.node_id: peer for peer in nodes if peer is not node}
                node.start()
            await eventually(
                lambda: all(node.history.last_index for node in nodes), ELECTION_S, "liveness", "a leader is elected"
            )
            leader, follower = sorted(nodes, key=lambda node: not node.raft.driver.core.leader)

            user = (await leader.do(account.Register("t", "ann", "hash"))).user_id
            for number, (requests_in, change_in) in enumerate(islice(deck(workload.random, CASES), workload.steps)):
                name = f"t{number}"
                login = await leader.do(account.LogIn(user, "hash", name, "phone"))
                creation = await leader.do(chat.CreateChat(user, name, "tea"))
                scene = _Scene(user, login.session_id, creation.chat_id, name)
                writes = [account.InSession(scene.session, request) for request in requests_in(scene)]
                await _lose_response(leader, follower, writes, change_in(scene))

            for node in nodes:
                await node.stop()
