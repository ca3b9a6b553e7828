"""Adds, removes and replaces the members of an embedded cluster.

An operation looks at the configuration, makes the next change toward its goal, and looks again. So it survives leader
changes and concurrent operations, and can be repeated after any failure. The leader checks each change
(``telegraft.impl.node.membership.changes``). A new node is a learner until it has caught up, and a replacement then
takes the old node's vote in one change.

The configuration must name the new node's incarnation. A node tells that to any peer that it refuses.
"""

from collections.abc import Callable
from typing import NamedTuple

import trio
from msgspec.structs import replace

from telegraft.impl.embedded.member import EmbeddedMember, version_of
from telegraft.impl.node import reasons
from telegraft.impl.node.membership.changes import check_dialable
from telegraft.impl.node.membership.peer_verification import NO_INCARNATION, TOO_OLD
from telegraft.impl.node.requests.request_routing import RETRIED
from telegraft.impl.node.service import ClusterView, NotDone, OutcomeUnknown
from telegraft.impl.raft.messages import NOBODY, Member, NodeId
from telegraft.impl.runtime.config import parse_address
from telegraft.impl.runtime.formats import OLDEST_PEER_FORMAT
from telegraft.impl.storage.identity import FIRST_INCARNATION
from telegraft.impl.storage.incarnation_file import is_same_directory
from telegraft.impl.transport.framing import BadFrame, FrameReader, Hello, encode
from telegraft.impl.transport.peer_tls import dial
from telegraft.impl.transport.tcp import HELLO_TIMEOUT_S

RETRY_S = 0.1

TRANSIENT = RETRIED | {
    reasons.CONFIGURATION_CHANGED,
    reasons.CHANGE_IN_PROGRESS,
    reasons.NOT_CAUGHT_UP,
    reasons.OVERLOADED,
}
"""The refusals that an operation waits out."""


class Layout(NamedTuple):
    """The members of a cluster, and those of them that vote."""

    members: dict[NodeId, Member]
    voters: frozenset[NodeId]

    @classmethod
    def of(cls, view: ClusterView) -> Layout:
        members = {row.node_id: Member(row.node_id, row.incarnation, row.peer) for row in view.members}
        return cls(members, frozenset(row.node_id for row in view.members if row.role == "voter"))

    def without(self, node_id: NodeId) -> Layout:
        members = {other: member for other, member in self.members.items() if other != node_id}
        return Layout(members, self.voters - {node_id})


class Step(NamedTuple):
    """The next change of an operation."""

    layout: Layout
    is_last: bool


async def remove_member(member: EmbeddedMember, node_id: NodeId, timeout_s: float) -> None:
    def next_step(view: ClusterView) -> Step:
        return Step(Layout.of(view).without(node_id), is_last=True)

    await _converge(member, next_step, trio.current_time() + timeout_s)


async def add_member(
    member: EmbeddedMember, node_id: NodeId, address: str, timeout_s: float, *, learner: bool, replaces: NodeId = NOBODY
) -> None:
    check_dialable(member.config, node_id, address)
    deadline = trio.current_time() + timeout_s
    hello = await _greet(member, node_id, address, deadline)
    new = Member(node_id, hello.incarnation, address)

    def next_step(view: ClusterView) -> Step:
        layout = Layout.of(view)
        known = layout.members.get(node_id)
        if known is None or not is_same_directory(known.incarnation, new.incarnation):
            _check_newcomer(member, hello)
            return Step(_admit(layout, new, replaces), is_last=False)

        awaiting = {row.node_id for row in view.members if row.awaits_vote}  # their repairs promote them
        seats = layout.voters | awaiting
        is_swap = replaces != node_id and replaces in layout.members
        if is_swap and node_id in seats:
            raise _bad_change(f"node {node_id} votes already, so the cluster would only lose node {replaces}")
        if known.peer != address:  # it must be reachable before it can get a vote
            return Step(
                layout._replace(members=layout.members | {node_id: replace(known, peer=address)}), is_last=False
            )

        # If the old member is gone, this is a repetition, which must not promote the successor of a learner.
        gets_vote = not learner if replaces in (NOBODY, node_id) else replaces in seats
        final = layout._replace(voters=layout.voters | {node_id}) if gets_vote and node_id not in awaiting else layout
        return Step(final.without(replaces) if is_swap else final, is_last=True)

    await _converge(member, next_step, deadline)


def _admit(layout: Layout, new: Member, replaces: NodeId) -> Layout:
    """Return the layout with a new learner or, if its id is taken by the member that it replaces, without that."""
    if new.node_id in layout.members:
        if replaces != new.node_id:
            raise _bad_change(f"node {new.node_id} is a member with another data directory: use replace_member()")
        return layout.without(replaces)
    if replaces not in (NOBODY, new.node_id, *layout.members):
        raise NotDone(reasons.UNKNOWN_MEMBER, f"node {replaces} is not one of the members {sorted(layout.members)}")
    return Layout(layout.members | {new.node_id: new}, layout.voters)


def _check_newcomer(member: EmbeddedMember, hello: Hello) -> None:
    """Raise ``NotDone`` if a node that is not a member cannot become one."""
    if hello.format < OLDEST_PEER_FORMAT:
        raise NotDone(reasons.EARLIER_RELEASE, f"node {hello.source} is refused, because {TOO_OLD}: upgrade it")
    has_log = hello.lineage is not None and hello.lineage.last_index > 0
    if is_same_directory(hello.incarnation, FIRST_INCARNATION) or has_log:
        raise _bad_change(
            f"node {hello.source} was bootstrapped or has been a member: open it with an empty data_dir and join=True"
        )
    if version_of(hello) < member.replica.version:
        raise NotDone(
            reasons.EARLIER_RELEASE,
            f"node {hello.source} runs version {version_of(hello)} of the state machine, and the cluster uses version "
            f"{member.replica.version}: upgrade it",
        )


def _bad_change(detail: str) -> NotDone:
    return NotDone(reasons.BAD_CHANGE, detail)


async def _converge(member: EmbeddedMember, next_step: Callable[[ClusterView], Step], deadline: float) -> None:
    """Make changes until the last is committed. Raises ``NotDone`` only if the membership is as it was."""
    raft = member.raft
    may_have_changed = False
    problem = NotDone(reasons.NO_LEADER, "the leader did not respond in time")

    def timeout_s() -> float:
        return min(max(deadline - trio.current_time(), RETRY_S), raft.limits.request_timeout_s)

    while problem.reason in TRANSIENT and trio.current_time() < deadline:
        try:
            await raft.reads.read_index(trio.current_time() + timeout_s())  # or a deposed leader might give the view
            view = await raft.cluster(timeout_s=timeout_s())
            if view.changing:
                raise NotDone(reasons.CHANGE_IN_PROGRESS, "a membership change is still in progress")

            layout, is_last = next_step(view)
            if layout != Layout.of(view):
                members = tuple(layout.members.values())
                voters = tuple(sorted(layout.voters))
                await raft.reconfigure(
                    view.configuration_index, view.configuration_term, members, voters, timeout_s=timeout_s()
                )
                may_have_changed = True
            if is_last:
                return
        except OutcomeUnknown:
            may_have_changed = True
        except NotDone as error:
            problem = error
        if raft.status().membership not in ("voter", "learner"):
            problem = NotDone(reasons.NO_PLACE, f"node {member.config.node_id} is not a member: use another node")
        await trio.sleep(RETRY_S)

    if problem.reason == reasons.NO_QUORUM:
        problem = NotDone(problem.reason, "the change would leave no reachable majority: restart or remove dead nodes")
    if may_have_changed:
        raise OutcomeUnknown(f"the change may be incomplete; see members(), or repeat the call: {problem.detail}")
    raise problem


async def _greet(member: EmbeddedMember, node_id: NodeId, address: str, deadline: float) -> Hello:
    """Return the handshake of the node at ``address``, waiting for it to start. Raises ``NotDone``."""
    if node_id == member.config.node_id:
        raise _bad_change(f"node {node_id} cannot add itself: call this on another member")
    cause = "it does not respond"
    with trio.move_on_at(deadline):
        while True:
            try:
                with trio.move_on_after(HELLO_TIMEOUT_S):
                    return await _exchange_hellos(member, node_id, address)
            except (OSError, trio.BrokenResourceError, BadFrame) as error:
                cause = str(error) or repr(error.__cause__)
            await trio.sleep(RETRY_S)
    raise NotDone(
        reasons.UNKNOWN_MEMBER,
        f"no node {node_id} of cluster {member.config.cluster!r} answers at {address} ({cause}): open it with "
        "join=True, and check its id, cluster name and certificate",
    )


async def _exchange_hellos(member: EmbeddedMember, node_id: NodeId, address: str) -> Hello:
    host, port = parse_address(address)
    async with await dial(node_id, host, port, member.security) as stream:
        await stream.send(encode(replace(member.raft.introduce(node_id), incarnation=NO_INCARNATION)))
        frames = FrameReader()
        while data := await stream.receive():
            for message in frames.feed(data):
                if isinstance(message, Hello) and message.source == node_id:
                    return message
    raise trio.BrokenResourceError("it closed the connection")
