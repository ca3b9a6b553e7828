"""Handles membership changes and leadership transfers on the leader, and resolves member addresses.

The core implements joint consensus, catch-up and transfer; this module tracks requests and explains their outcomes. A
change names the configuration that it starts from, so a duplicate is rejected. If an earlier attempt may have
succeeded, that rejection makes the outcome unknown and the operator must inspect the cluster. Unless forced, a change
must pass ``check_quorum``. A member that is still applying the log gets neither a vote nor leadership.

*Addresses.* The replicated configuration holds the addresses of added members, including initial members that were
added again. Other addresses come from each node's configuration file, because they may differ per node (port
forwarding, proxies). The ``dial`` option overrides both. A joining node may have no address for an initial member; it
learns one from that member's ``Hello`` or from other members (``telegraft.impl.node.membership.address_book``).
"""

from collections.abc import Callable, Iterable

import msgspec
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.membership.member_health import MIN_WAIT_S, POLL_S, HealthMonitor, answer_timeout_s
from telegraft.impl.node.membership.peer_verification import MemberAt, member_at
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.replication.futures import Futures, LeaderChanged, Tokens
from telegraft.impl.node.requests.request_routing import RequestKind
from telegraft.impl.node.service import ClusterView, MemberView, NotDone, OutcomeUnknown
from telegraft.impl.raft import Core
from telegraft.impl.raft.configuration import BadChange, all_voters, changed
from telegraft.impl.raft.events import ANY_COMMITTED, Completed, Reason, Reconfigure, Refused, Token, Transfer
from telegraft.impl.raft.messages import Configuration, Member, NodeId
from telegraft.impl.raft.progress import Progress
from telegraft.impl.raft.quorum import has_quorum
from telegraft.impl.runtime.config import NodeConfig, is_loopback_host, parse_address
from telegraft.impl.storage.identity import FIRST_INCARNATION
from telegraft.impl.storage.incarnation_file import is_same_directory

REFUSAL_MESSAGES: dict[Reason, str] = {
    reasons.NOT_LEADER: "this node is not the leader",
    reasons.LOST_LEADERSHIP: "the leader stepped down before the outcome of the change was known",
    reasons.TRANSFERRING: "a leadership transfer is in progress; retry shortly",
    reasons.NOT_READY: "the leader is new and has not committed anything yet; retry shortly",
    reasons.CONFIGURATION_CHANGED: "the membership has changed in the meantime; list the members and try again",
    reasons.CHANGE_IN_PROGRESS: "another membership change is in progress; retry when it has finished",
    reasons.BAD_CHANGE: "invalid configuration: it needs at least one voter, and every voter must be a member",
    reasons.NOT_CAUGHT_UP: "a new voter is not a learner yet, lags far behind, or is unresponsive: add it as a "
    "learner first, check that it is running, and wait until it has caught up",
    reasons.UNKNOWN_MEMBER: "the transfer target must be a voter other than the current leader",
    reasons.TRANSFER_FAILED: "no other node took over: it may be down, partitioned or far behind",
    reasons.DISK_FULL: "the leader's disk is full; free some space first",
    reasons.OVERLOADED: "the leader is overloaded; retry shortly",
}
"""The operator-facing message for each rejection reason."""


Address = tuple[str, int]


class Change(msgspec.Struct, frozen=True, array_like=True):
    """A membership change request, as forwarded to the leader."""

    expected_index: int
    members: tuple[Member, ...]
    voters: tuple[NodeId, ...]
    expected_term: int = ANY_COMMITTED
    force: bool = False  # skip the quorum check
    keeps_urls: bool = False  # leave the members' URLs as the log has them; a view fills in the missing ones


class MembershipStatistics(msgspec.Struct):
    """Counters of the membership changes and leadership transfers that this node handled as leader since it started."""

    waiting: int = 0  # changes and transfers in progress (gauge)
    completed: int = 0
    refused: int = 0  # rejected without effect
    overtaken: int = 0  # changes interrupted by loss of leadership; they may still commit


class Membership:
    """Tracks the membership changes and leadership transfers in progress on this node."""

    def __init__(
        self,
        config: NodeConfig,
        driver: Driver,
        tokens: Tokens,
        health: HealthMonitor,
        claims_vote: Callable[[Member], bool],
    ) -> None:
        self.views = RequestKind(1, self.view, _encode_confirm, bool, *msgpack_codec(ClusterView), has_effect=False)
        self.changes = RequestKind(2, self.change, *msgpack_codec(Change), *msgpack_codec(int))
        self.transfers = RequestKind(3, self.transfer, *msgpack_codec(int), *msgpack_codec(int), has_effect=False)
        self.on_change_request: list[Callable[[Change, float], None]] = []
        """Observers of each change that this node begins to check, with its deadline. They must not block."""

        self._config = config
        self._driver = driver
        self._health = health
        self._claims_vote = claims_vote
        self._open_changes: Futures[int] = Futures(tokens)
        self._open_transfers: Futures[int] = Futures(tokens)
        self._counters = MembershipStatistics()
        self._committed_view = 0, ANY_COMMITTED  # index and term of a committed configuration, as ``view`` gave them

    def check_invariants(self) -> None:
        index, _ = self._committed_view
        assert index <= self._driver.core.commit_index, "only a committed configuration is recognized without its term"

    # --- on the leader -----------------------------------------------------------------------------------------------

    async def view(self, confirm: bool, deadline: float) -> ClusterView:
        """Return the leader's view of the cluster. Raises ``NotDone`` on any other node."""
        if confirm:
            await self._health.confirm(deadline)
        core = self._driver.core
        if core.role != "leader":
            raise NotDone(reasons.NOT_LEADER, "only the leader knows the members' progress")

        configuration = core.configuration
        last = core.log.last_index
        urls = client_urls(configuration, self._config)
        health = self._health.members()
        # Remember that this configuration is committed, for a later ``change`` that is based on this view.
        if core.configuration_index <= core.commit_index and core.log.configuration_term:
            self._committed_view = core.configuration_index, core.log.configuration_term

        def view(member: Member) -> MemberView:
            progress = core.progress.get(member.node_id)
            if progress is None:  # this member is the leader, which tracks only its peers' progress
                match_index = last
                behind = 0
            else:
                match_index = progress.match
                behind = last - match_index + progress.backlog
            if not health[member.node_id].reachable:
                behind = max(behind, 1)  # scripts take 0 to mean that the member has caught up

            role = role_in(configuration, member.node_id)
            return MemberView(
                node_id=member.node_id,
                incarnation=member.incarnation,
                peer=member.peer,
                url=urls.get(member.node_id, ""),
                role=role,
                match_index=match_index,
                behind=behind,
                health=health[member.node_id],
                awaits_vote=role == "learner" and self._claims_vote(member),
            )

        return ClusterView(
            cluster=self._config.cluster,
            configuration_index=core.configuration_index,
            changing=configuration.joint or core.configuration_index > core.commit_index,
            leader_id=core.leader_id,
            term=core.term,
            commit_index=core.commit_index,
            last_index=last,
            members=tuple(view(member) for member in configuration.members),
            configuration_term=core.log.configuration_term,
        )

    async def change(self, change: Change, deadline: float) -> int:
        """Execute a membership change and return the final configuration's index. Raises ``NotDone``,
        ``OutcomeUnknown`` or ``LeaderChanged``."""
        for observe in self.on_change_request:
            observe(change, deadline)

        self._check_addresses(change)
        if not change.force:
            await self._check_quorum(change, deadline)
        joining = set(change.voters) - all_voters(self._driver.core.configuration)
        await self._check_applied(joining, reasons.NOT_CAUGHT_UP, deadline)

        index = change.expected_index
        term = change.expected_term
        if (index, term) == self._committed_view:
            term = ANY_COMMITTED  # the log forgets the term if a snapshot has been taken since

        members = change.members
        if change.keeps_urls:
            urls = {member.node_id: member.url for member in self._driver.core.configuration.members}
            members = tuple(msgspec.structs.replace(member, url=urls.get(member.node_id, "")) for member in members)

        with self._open_changes.open() as future:
            self._driver.post(Reconfigure(future.token, index, members, change.voters, term))
            with trio.move_on_at(deadline):
                return await future.wait()
        raise OutcomeUnknown("the change was not committed in time; it may still commit")

    def _check_addresses(self, change: Change) -> None:
        """Raise ``NotDone`` if the change gives a member an address that this node would not dial."""
        current = {member.node_id: member.peer for member in self._driver.core.configuration.members}
        try:
            for member in change.members:
                if member.peer and member.peer != current.get(member.node_id):
                    check_dialable(self._config, member.node_id, member.peer)
        except NotDone:
            self._counters.refused += 1
            raise

    async def _check_quorum(self, change: Change, deadline: float) -> None:
        """Raise ``NotDone`` if the change would leave no reachable quorum. The Raft core checks everything else."""
        core = self._driver.core
        if core.leader is None or core.configuration.joint or change.expected_index != core.configuration_index:
            return
        try:
            proposed = changed(core.configuration, change.members, change.voters)
            await check_quorum(core, proposed, self._config, deadline)
        except BadChange:  # the Raft core will refuse the change itself
            return
        except NotDone:
            self._counters.refused += 1
            raise

    async def _check_applied(self, members: Iterable[NodeId], reason: Reason, deadline: float) -> None:
        """Wait briefly until none of these members reports a backlog, or raise ``NotDone``."""
        core = self._driver.core
        now = trio.current_time()
        until = now + min(MIN_WAIT_S, (deadline - now) / 2)  # leave half of the time for the request itself

        while True:
            busy = frozenset(peer for peer in members if peer in core.progress and core.progress[peer].backlog)
            if not busy:
                return
            if trio.current_time() >= until:
                self._counters.refused += 1
                raise NotDone(
                    reason, f"the log has not been applied yet by {_names(busy)}: retry once it has caught up"
                )
            await trio.sleep(POLL_S)

    async def transfer(self, target: NodeId, deadline: float) -> int:
        """Transfer leadership and return 0. Raises ``NotDone``, ``OutcomeUnknown`` or ``LeaderChanged``."""
        await self._check_applied((target,), reasons.TRANSFER_FAILED, deadline)
        with self._open_transfers.open() as future:
            self._driver.post(Transfer(future.token, target))
            with trio.move_on_at(deadline):
                return await future.wait()
        raise OutcomeUnknown("the leadership transfer timed out; it may still complete")

    # --- effects of the core -----------------------------------------------------------------------------------------

    def completed(self, completed: Completed) -> None:
        was_waiting = self._put(completed.token, completed.index)
        if was_waiting:
            self._counters.completed += 1

    def refused(self, refused: Refused) -> bool:
        """Fail the pending membership change or transfer that Raft refused. Return False for any other request."""
        if refused.reason == reasons.LOST_LEADERSHIP and refused.token in self._open_changes:
            self._open_changes.put(refused.token, LeaderChanged())
            self._counters.overtaken += 1  # the change may still happen
            return True

        error = NotDone(refused.reason, REFUSAL_MESSAGES.get(refused.reason, refused.reason))
        was_waiting = self._put(refused.token, error)
        if was_waiting:
            self._counters.refused += 1
        return was_waiting

    def _put(self, token: Token, outcome: int | Exception) -> bool:
        return self._open_changes.put(token, outcome) or self._open_transfers.put(token, outcome)

    def statistics(self) -> MembershipStatistics:
        return msgspec.structs.replace(self._counters, waiting=len(self._open_changes) + len(self._open_transfers))


def check_dialable(config: NodeConfig, node_id: NodeId, address: str) -> None:
    """Raise ``NotDone`` if a member's ``address`` is malformed, or needs plaintext that this node may not send."""
    try:
        host, _ = parse_address(address)
    except ValueError as error:
        raise NotDone(reasons.BAD_CHANGE, f"node {node_id}: {error}") from error
    if config.dials_only_loopback and not is_loopback_host(host):
        raise NotDone(
            reasons.BAD_CHANGE,
            f"node {node_id} is at {address!r}, which is beyond loopback, and node {config.node_id} has no "
            "certificate: give every node a peer_certificate, or set peer_allow_plain on every node",
        )


def _encode_confirm(confirm: bool) -> bytes:
    """Encode a request for the leader's view."""
    return b"\1" if confirm else b""


def msgpack_codec[T](contents: type[T]) -> tuple[Callable[[T], bytes], Callable[[bytes], T]]:
    """Return a MessagePack encoder and decoder for a forwarded request or response."""
    return msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(contents).decode


def role_in(configuration: Configuration, node_id: NodeId) -> str:
    """Return a member's role: "voter", "learner", or, while the voters are being changed, "joining" or "leaving"."""
    voted_before = node_id in configuration.outgoing
    if node_id not in configuration.voters:
        return "leaving" if voted_before else "learner"
    if configuration.joint and not voted_before:
        return "joining"
    return "voter"


def membership_status(core: Core, reported: MemberAt, *, superseded: bool, was_member: bool) -> str:
    """Return this node's status in the newest configuration that it or a peer knows: "voter", "learner", "waiting" (to
    be added), "removed" or "superseded" (replaced by another node with the same id).

    A new learner first receives configurations from before its addition. So absence from one means removal only if the
    node was a member earlier: an initial one, one that its log lists, or one that the caller knows as ``was_member``.
    """
    if superseded:
        return "superseded"

    incarnation = core.incarnation
    newest = member_at(core.configuration_index, core.configuration, core.node_id)
    if reported.configuration_index > newest.configuration_index:
        newest = reported
    if is_same_directory(newest.incarnation, incarnation):
        return "voter" if core.is_voter else "learner"
    if core.log.last_index == 0:
        return "waiting"

    listed = [member_at(0, earlier, core.node_id).incarnation for earlier in core.log.configurations_since(0)]
    if was_member or any(is_same_directory(incarnation, earlier) for earlier in (FIRST_INCARNATION, *listed)):
        return "superseded" if newest.incarnation else "removed"
    return "learner"


# --- quorum check ----------------------------------------------------------------------------------------------------


async def check_quorum(core: Core, proposed: Configuration, config: NodeConfig, deadline: float) -> None:
    """Return once a quorum of ``proposed`` is known to be reachable, or raise ``NotDone``.

    This is etcd's strict reconfiguration check. A configuration takes effect when it is appended; if its quorum needs a
    node that is down, nothing commits any more, not even a change that would undo it. So a quorum (of both halves of a
    joint configuration) must answer a heartbeat sent *after* the request arrived, and hold everything committed by
    then. If the deadline leaves no time for the whole wait, answers to the latest heartbeats count as well.
    """
    leader = core.leader
    assert leader is not None
    last_round = leader.round
    commit_index = core.commit_index
    wait_s = answer_timeout_s(config)
    available_s = (deadline - trio.current_time()) / 2  # leave half of the time for the change itself
    until = trio.current_time() + min(wait_s, available_s)

    def is_reachable(progress: Progress, *, is_cut_short: bool) -> bool:
        is_recent = progress.silent_ticks is not None and progress.silent_ticks <= 2 * config.heartbeat_ticks
        has_answered = progress.round_acked > last_round or (is_cut_short and is_recent)
        return has_answered and progress.reachable and not progress.has_lost and progress.match >= commit_index

    while core.leader is leader:
        is_over = trio.current_time() >= until
        is_cut_short = is_over and available_s < wait_s
        reachable = {core.node_id}
        for peer, progress in leader.progress.items():
            if is_reachable(progress, is_cut_short=is_cut_short):
                reachable.add(peer)

        if has_quorum(proposed, reachable):
            return
        if is_over:
            raise _refusal(core.configuration, proposed, reachable)
        await trio.sleep(POLL_S)
    raise NotDone(reasons.NOT_LEADER, "the leader stepped down before it began the change")


def _refusal(current: Configuration, proposed: Configuration, reachable: set[NodeId]) -> NotDone:
    """Return the error for a membership change whose ``proposed`` configuration has no reachable quorum."""
    missing = all_voters(proposed) - reachable
    assert missing, "all voters together are a quorum"
    if joining := missing - all_voters(current):  # the core refuses these even in a forced change
        return NotDone(
            reasons.NOT_CAUGHT_UP,
            f"unreachable or behind: {_names(joining)}. A new voter must be a running learner that has caught up",
        )
    return NotDone(
        reasons.NO_QUORUM,
        f"the change would leave no reachable quorum (unreachable or behind: {_names(missing)}). Restart or remove "
        "those nodes first. To override this check, at the risk of an outage until they are back, use --force "
        '("force": true in the API)',
    )


def _names(nodes: frozenset[NodeId]) -> str:
    return ", ".join(f"node {node_id}" for node_id in sorted(nodes))


# --- addresses of the members ----------------------------------------------------------------------------------------


def peer_addresses(configuration: Configuration, config: NodeConfig) -> dict[NodeId, Address]:
    """Return the addresses of all other members, where known."""
    peers = {}
    for member in configuration.members:
        address = config.dial.get(member.node_id) or member.peer or config.peers.get(member.node_id)
        if member.node_id != config.node_id and address:
            peers[member.node_id] = parse_address(address)
    return peers


def configured_addresses(config: NodeConfig) -> dict[NodeId, Address]:
    """Return the other nodes' addresses from the configuration file, whether or not those nodes are members."""
    addresses = {**config.peers, **config.dial}
    return {node_id: parse_address(address) for node_id, address in addresses.items() if node_id != config.node_id}


def client_urls(configuration: Configuration, config: NodeConfig) -> dict[NodeId, str]:
    """Return the members' client URLs, where known."""
    urls = {}
    for member in configuration.members:
        url = member.url or config.peer_urls.get(member.node_id)
        if member.node_id == config.node_id:
            url = url or config.url
        if url:
            urls[member.node_id] = url
    return urls
