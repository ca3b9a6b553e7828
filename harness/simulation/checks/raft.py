"""Checks Raft's invariants across whole nodes, with their real storage and transport.

``harness.simulation.core.invariants`` checks many more on bare cores, whose disks it models. Here the disk is the
production log, so durability is checked by what a node recovers after a restart.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial

from harness.simulation.checks.liveness import unsettled
from harness.simulation.cluster.machines import Machine, NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.runtime.scheduler import wait_out
from impl.node.log_guard import LOG_END_LOST
from impl.raft import Core
from impl.raft.events import Effects, Event, Rejoin
from impl.raft.messages import AppendEntriesResponse, HardState, RequestVote, RequestVoteResponse

CONVERGENCE_S = 10.0
"""The time in which all members must apply the whole log once nothing disturbs the cluster."""

COVERAGE = ("leader change",)


@dataclass
class _Promises:
    """What one data directory has told other nodes, and so must remember."""

    votes: dict[int, int] = field(default_factory=dict)  # the candidate, by term
    term: int = 0  # the latest in which it voted or acknowledged
    index: int = 0  # the last entry that it acknowledged in that term
    entry: tuple[int, int | None] = (0, 0)  # the index and term of the last entry that it acknowledged in any term
    forgotten: str = ""  # what damage or a rollback has broken, until the node has rejoined behind its fence


class RaftInvariants:
    """Observes every step of every node's core."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster, self._journal = cluster, journal
        self._leaders: dict[int, NodeProcess] = {}  # by term
        self._promises: dict[tuple[int, int], _Promises] = {}  # by node id and incarnation
        self._committed: dict[int, int] = {}  # the term of each committed entry, by index
        self._commit_index = self._commit_term = 0  # the highest index, and the term in which it was seen committed
        cluster.on_start.append(self._check_recovered)

    def _check_recovered(self, process: NodeProcess) -> None:
        raft = process.node.raft
        core, name = raft.driver.core, f"node {process.node_id}"
        promises = self._promises.setdefault((process.node_id, raft.identity.incarnation), _Promises())
        raft.alarms.clear(LOG_END_LOST)  # a tear within a sector looks like damage; the promises show any real loss
        raft.driver.on_step.append(partial(self._check_step, process, promises))
        self.check_promises(process.machine, name, HardState(core.term, core.voted_for), core.log.last_index)

    def check_promises(self, machine: Machine, name: str, state: HardState, last_index: int) -> None:
        """Check that the term, vote and log recovered from a machine's disk hold all that it has promised."""
        promises = self._promises.get((machine.node_id, machine.incarnation), _Promises())

        def fail(property_name: str, detail: str) -> None:
            if machine.may_have_forgotten:
                promises.forgotten = detail
            else:
                self._journal.fail(property_name, detail)

        index, term = promises.entry
        is_same_term = state.term == promises.term and promises.index > 0  # so no other leader has written since
        if state.term < promises.term:
            detail = f"{name} restarts in term {state.term}, but it had voted or acknowledged in term {promises.term}"
            fail("vote-durability", detail)
        elif promises.votes.get(state.term, state.voted_for) != state.voted_for:
            detail = f"{name} restarts without its vote for node {promises.votes[state.term]} in term {state.term}"
            fail("vote-durability", detail)
        elif last_index < index and (is_same_term or self._committed.get(index) == term):
            detail = f"{name} restarts with a log that ends at entry {last_index}, but it had acknowledged {index}"
            fail("log-durability", detail)

    def _check_step(
        self, process: NodeProcess, promises: _Promises, core: Core, event: Event, effects: Effects
    ) -> None:
        if process.has_ended:
            return
        if promises.forgotten:
            self._check_fenced(promises, event, effects)
        if effects.configuration is not None and len(effects.configuration.voters) == 1:
            self._cluster.had_sole_voter = True
        if core.role == "leader" and self._leaders.get(core.term) is not process:
            self._check_new_leader(process, core)
        for message in effects.send:
            if type(message) is AppendEntriesResponse and message.success:
                if (message.term, message.index) > (promises.term, promises.index):
                    promises.term, promises.index = message.term, message.index
                    promises.entry = message.index, core.log.term_at(message.index)
            elif type(message) is RequestVote and not message.pre_vote:
                self._check_vote(process, promises, message.term, message.source)
            elif type(message) is RequestVoteResponse and message.granted and not message.pre_vote:
                self._check_vote(process, promises, message.term, message.target)
        if effects.persist is not None:
            index, term = promises.entry
            if index > core.log.base.index and core.log.term_at(index) != term:
                promises.entry = (0, 0)  # a later leader has overwritten it
        for entry in effects.apply:
            if (term := self._committed.setdefault(entry.index, entry.term)) != entry.term:
                detail = f"node {process.node_id} commits entry {entry.index} of term {entry.term}"
                self._journal.fail("state-machine-safety", f"{detail}, but that of term {term} was committed before")
            if entry.index > self._commit_index:
                self._commit_index, self._commit_term = entry.index, core.term

    def _check_fenced(self, promises: _Promises, event: Event, effects: Effects) -> None:
        if type(event) is Rejoin:
            promises.forgotten = ""
        elif any(type(message) in (AppendEntriesResponse, RequestVoteResponse) for message in effects.send):
            self._journal.fail("unfenced", f"{promises.forgotten}, and it answers peers without having been fenced")

    def _check_new_leader(self, process: NodeProcess, core: Core) -> None:
        journal, node_id, index = self._journal, process.node_id, self._commit_index
        journal.note("leader", f"node {node_id} becomes leader in term {core.term}", node_id)
        journal.coverage["leader change"] += bool(self._leaders)
        if (first := self._leaders.setdefault(core.term, process)) is not process:
            journal.fail(
                "election-safety", f"nodes {first.node_id} and {node_id} were both elected in term {core.term}"
            )
        is_later = core.term > self._commit_term and index > core.log.base.index
        if is_later and core.log.term_at(index) != self._committed[index]:
            journal.fail(
                "leader-completeness", f"node {node_id} leads term {core.term} without committed entry {index}"
            )

    def _check_vote(self, process: NodeProcess, promises: _Promises, term: int, candidate: int) -> None:
        if term > promises.term:
            promises.term, promises.index = term, 0
        if (first := promises.votes.setdefault(term, candidate)) != candidate:
            detail = f"node {process.node_id} votes for both node {first} and node {candidate} in term {term}"
            self._journal.fail("one-vote-per-term", detail)

    async def check_final_states(self) -> None:
        """Wait until all members have applied the leader's whole log, and check that their states are equal."""
        if problem := await wait_out(lambda: unsettled(self._cluster, self._members(), {}), CONVERGENCE_S):
            self._journal.fail("liveness", f"{CONVERGENCE_S:g} s after the last request, {problem}")
            return
        members = self._members()
        digests = {node_id: self._cluster.nodes[node_id].raft.machine.digest() for node_id in members}
        self._journal.digest.update(digests[members[0]].encode())
        if other := next((node_id for node_id in members if digests[node_id] != digests[members[0]]), 0):
            self._journal.fail("equal-states", f"nodes {members[0]} and {other} end with different states")

    def _members(self) -> list[int]:
        leader = self._cluster.nodes.get(self._cluster.leader_id())
        return [member.node_id for member in leader.raft.driver.core.configuration.members] if leader else []
