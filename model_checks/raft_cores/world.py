"""A simulated cluster of Raft cores in which the caller chooses every step.

A ``World`` holds the cores, their disks and the messages in flight. A trace, a seeded campaign or Hypothesis picks each
action (``actions``); this module adds compound steps such as electing a leader or healing and requiring progress.

The ``invariants`` are checked after every step, and a failure raises ``Violation``. ``journal`` records every action
for replay.
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass

from telegraft.impl.raft.messages import NodeId
from telegraft.model_checks.raft_cores.actions import Actions
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.member import Member

STORM_LIMIT = 20_000
"""The delivery count at which ``settle`` reports a message storm. Tests need at most a few hundred."""


@dataclass(slots=True)
class World(Actions):
    """A simulated Raft cluster that adds multi-step operations, such as electing a leader, to those of ``Actions``."""

    def settle(self, among: Sequence[NodeId] | None = None) -> None:
        """Complete writes and deliver messages until none are left. ``among`` limits this to the given nodes."""
        nodes = list(self.members) if among is None else among
        deliveries = 0
        busy = True
        while busy:
            busy = self._complete_writes(nodes)
            for (source, target), link in self.links.items():
                if not link or source not in nodes or target not in nodes or (source, target) in self.cuts:
                    continue
                busy = True
                deliveries += len(link)
                if deliveries > STORM_LIMIT:
                    raise Violation("quiescence", f"{deliveries} messages without quiescence: {link[:3]}")
                if self.members[target].up:
                    self.deliver_all(source, target)
                else:
                    link.clear()

    def _complete_writes(self, nodes: Sequence[NodeId]) -> bool:
        """Complete these nodes' pending log and snapshot writes where possible. Return whether any was completed."""
        has_written = False
        for node_id in nodes:
            member = self.members[node_id]
            if member.up and member.pending and not member.full and not member.hung:
                self.flush(node_id)
                has_written = True
            while member.up and member.to_store:
                self.store(node_id)
                has_written = True
        return has_written

    def leader(self) -> NodeId | None:
        """Return the leader with the highest term, or None."""
        leaders = [member for member in self.members.values() if member.leads]
        if not leaders:
            return None
        return max(leaders, key=lambda member: member.core.term).node_id

    def elect(self, node_id: NodeId, among: Sequence[NodeId] | None = None) -> None:
        """Advance clocks and deliver messages until ``node_id`` is the leader.

        Other followers' clocks advance only until they would grant a vote, and a current leader's clock stands still.
        """
        nodes = list(self.members) if among is None else among
        for _ in range(6 * self.election_ticks):
            for other in nodes:
                member = self.members[other]
                if other == node_id:
                    self.tick(other)
                elif member.up and not member.leads and member.core.ticks_since_contact < self.election_ticks:
                    self.tick(other, entropy=self.election_ticks - 1)  # selects the longest timeout
            self.settle(among)
            if self.core(node_id).role == "leader":
                return
        raise Violation("liveness_leader", f"node {node_id} did not win an election: {self.describe()}")

    def win(self, node_id: NodeId, voters: Sequence[NodeId]) -> None:
        """Elect a node with the votes of ``voters``, without letting any other node learn that it has won.

        The new leader's writes are flushed, but its first messages are dropped.
        """
        core = self.core(node_id)
        for _ in range(6 * self.election_ticks):
            self.tick(node_id)
            for voter in voters:
                if self.core(voter).ticks_since_contact < self.election_ticks:
                    self.tick(voter, entropy=self.election_ticks - 1)  # selects the longest timeout
            for _ in range(2):  # pre-votes, then votes
                self.flush(node_id)
                for voter in voters:
                    if core.role != "leader":
                        self.deliver_all(node_id, voter)
                        self.flush(voter)
                        self.deliver_all(voter, node_id)

            if core.role == "leader":
                self.flush(node_id)
                for other in self.members:
                    if other != node_id:
                        self.drop_all(node_id, other)
                return
        raise Violation("liveness_leader", f"node {node_id} did not win an election: {self.describe()}")

    def tick_all(self, times: int = 1, chance: random.Random | None = None) -> None:
        """Give each running member a clock tick, then complete all writes and deliveries; do so ``times`` times."""
        for _ in range(times):
            for node_id, member in self.members.items():
                if member.up:
                    self.tick(node_id, entropy=chance.randrange(1 << 16) if chance else node_id)
            self.settle()

    def named(self, leader: NodeId) -> list[Member]:
        """Return the members of the leader's configuration, except those whose disk was wiped since they were added."""
        config = self.core(leader).configuration
        return [self.members[named.node_id] for named in config.members if not self.is_wiped(named)]

    def _has_agreed_leader(self) -> bool:
        leader = self.leader()
        return leader is not None and all(member.core.leader_id == leader for member in self.named(leader))

    def converge(self, chance: random.Random, leader_ticks: int, progress_ticks: int) -> int:
        """Heal all faults and check that the cluster recovers. Return the number of ticks it took to get a leader.

        The cluster has ``leader_ticks`` to agree on a leader, and then ``progress_ticks`` to work off its backlog.
        """
        self.heal()
        self.repair_disks()
        for member in self.members.values():
            if not member.up:
                self.restart(member.node_id)
        self.settle()

        ticks = 0
        while not self._has_agreed_leader():
            ticks += 1
            if ticks > leader_ticks:
                raise Violation("liveness_leader", f"no leader {leader_ticks} ticks after healing: {self.describe()}")
            if ticks == leader_ticks // 2:
                self._probe_stalled_links()
            self.tick_all(1, chance)

        self.tick_all(progress_ticks, chance)  # earlier requests may have exhausted the leader's limits
        leader = self._settled_leader(chance, leader_ticks)
        self._require_progress(leader, chance)
        self._withdraw_reads_of_non_members(leader)
        self._require_all_answered()
        return ticks

    def _probe_stalled_links(self) -> None:
        """Pass the large pings that a driver sends after a while. Until then, a leader that gave way does not stand."""
        for node_id in self.members:
            for peer in self.core(node_id).stalled_links:
                self.contact(node_id, peer, is_large=True)

    def _require_progress(self, leader: NodeId, chance: random.Random) -> None:
        """Check that the leader serves a write and a read, and that all members then have the whole log."""
        (write_token,) = self.propose(leader)
        (read_token,) = self.read(leader)
        self.settle()
        self.tick_all(self.heartbeat_ticks, chance)

        if write_token not in self.acknowledged:
            raise Violation("liveness_progress", f"a proposal is not committed: {self.describe()}")
        if read_token not in self.released:
            raise Violation("liveness_reads", f"a read is not answered: {self.describe()}")
        for member in self.named(leader):
            if member.written_entries != self.committed or member.applied != len(self.committed):
                raise Violation("liveness_convergence", f"node {member.node_id} did not catch up: {self.describe()}")

    def _withdraw_reads_of_non_members(self, leader: NodeId) -> None:
        """A wiped node may hear a leader whose answers it must ignore. Only their callers' deadlines end its reads."""
        named = {member.node_id for member in self.named(leader)}
        for node_id in sorted(self.members.keys() - named):
            for token in list(self.members[node_id].reads):
                self.withdraw(node_id, token)

    def _require_all_answered(self) -> None:
        for member in self.members.values():
            # A deposed leader's proposals beyond the end of the log stay open: another member may still hold them.
            forgotten = [index for index in member.proposals if index <= member.applied]
            if member.reads or member.asked or forgotten or member.core.statistics().pending_reads:
                detail = f"node {member.node_id} forgot {member.reads}, {member.asked} and {forgotten}"
                raise Violation("liveness_answers", detail)

    def _finish_change(self, chance: random.Random, patience_ticks: int) -> NodeId:
        """Tick until there is a leader without a pending configuration change, and return it."""
        for _ in range(patience_ticks):
            leader = self.leader()
            if leader is not None:
                core = self.core(leader)
                if not core.configuration.joint and core.configuration_index <= core.commit_index:
                    return leader
            self.tick_all(1, chance)
        raise Violation("liveness_change", f"a configuration change never completes: {self.describe()}")

    def _settled_leader(self, chance: random.Random, patience_ticks: int) -> NodeId:
        """Return the leader of the final configuration, after checking that removed members do not depose it."""
        leader = self._finish_change(chance, patience_ticks)
        non_members = set(self.members) - {member.node_id for member in self.named(leader)}
        if non_members:
            before = (leader, self.core(leader).term)
            self.tick_all(6 * self.election_ticks, chance)
            after = self.leader()
            if after is None or (after, self.core(after).term) != before:
                raise Violation("removed_do_not_disturb", f"{before} was deposed by {after}: {self.describe()}")
        return leader

    def require_stable_leader(self, chance: random.Random, settle_ticks: int, steady_ticks: int) -> None:
        """Check that, without healing cut links, one leader remains after ``settle_ticks`` and commits all proposals.

        This holds whenever some majority is fully connected, but only if Raft uses both pre-vote and check-quorum
        (Cloudflare's outage of November 2020 had neither).
        """
        self.tick_all(settle_ticks, chance)
        before: tuple[NodeId, int] | None = None
        for _ in range(steady_ticks):
            leader = self.leader()
            if leader is None:
                raise Violation("liveness_leader", f"no leader after {settle_ticks} ticks: {self.describe()}")
            now = (leader, self.core(leader).term)
            if before not in (None, now):
                raise Violation("liveness_steady", f"leader and term changed from {before} to {now}: {self.describe()}")
            before = now

            (write_token,) = self.propose(leader)
            (read_token,) = self.read(leader)
            self.tick_all(1, chance)
            if write_token not in self.acknowledged or read_token not in self.released:
                raise Violation("liveness_progress", f"leader {leader} does not commit or read: {self.describe()}")
