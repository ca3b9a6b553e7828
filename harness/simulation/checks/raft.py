"""Checks Raft's invariants across whole nodes, with their real storage and transport.

``telegraft.model_checks.raft_cores.invariants`` checks many more on bare cores, whose disks it models. Here the disk is
the production log, so durability is checked by what a node recovers after a restart.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial

from telegraft.harness.simulation.checks.liveness import unsettled
from telegraft.harness.simulation.cluster.machines import Machine, NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.node.alarms import LOG_END_LOST
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event
from telegraft.impl.raft.messages import (
    AppendEntriesResponse,
    Entry,
    HardState,
    Message,
    RequestVote,
    RequestVoteResponse,
)

CONVERGENCE_S = 10.0
"""The time in which all members must apply the whole log once nothing disturbs the cluster."""

COVERAGE = ("leader change",)


@dataclass
class _Promises:
    """What one incarnation has told other nodes, and so must remember."""

    votes: dict[int, int] = field(default_factory=dict)  # the candidate, by term
    term: int = 0  # the latest in which it voted or acknowledged
    index: int = 0  # the last entry that it acknowledged in that term
    entry: tuple[int, int | None] = (0, 0)  # the index and term of the last entry that it acknowledged in any term
    forgotten: str = ""  # what damage or a rollback has broken


class RaftInvariants:
    """Observes every step of every node's core."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._leaders: dict[int, NodeProcess] = {}  # by term
        self._promises: dict[tuple[int, int], _Promises] = defaultdict(_Promises)  # by node id and incarnation
        self._committed: dict[int, int] = {}  # the term of each committed entry, by index
        self.commit_index = 0  # the highest of any node
        self._commit_term = 0  # in which that index was first seen committed
        journal.observe(cluster.on_start, self._check_recovered)

    def _check_recovered(self, process: NodeProcess) -> None:
        """Check that a starting node remembers its votes and acknowledged entries, and observe its later steps."""
        raft = process.node.raft
        core = raft.driver.core
        name = f"node {process.node_id}"

        # A harmless torn write can raise this alarm too. ``check_promises`` detects any real loss.
        raft.alarms.clear(LOG_END_LOST)
        self._journal.observe(raft.driver.on_step, partial(self._check_step, process))
        self.check_promises(
            process.machine, core.incarnation, name, HardState(core.term, core.voted_for), core.log.last_index
        )

    def check_promises(self, machine: Machine, incarnation: int, name: str, state: HardState, last_index: int) -> None:
        """Check that a node recovers every vote and acknowledgement that it has sent to its peers.

        ``state`` and ``last_index`` were recovered from the machine's disk. ``name`` names the node in failure
        messages.
        """
        promises = self._promises.get((machine.node_id, incarnation), _Promises())

        def fail(property_name: str, detail: str) -> None:
            if machine.may_have_forgotten:
                # Injected damage excuses the loss. ``_check_fenced`` checks that the node notices it.
                promises.forgotten = detail
            else:
                self._journal.fail(property_name, detail)

        # An acknowledged entry may be gone only if it is uncommitted and a later leader could have overwritten it.
        index, term = promises.entry
        is_same_term = state.term == promises.term and promises.index > 0
        must_have_entry = is_same_term or self._committed.get(index) == term
        has_lost_vote = state.term in promises.votes and promises.votes[state.term] != state.voted_for

        if state.term < promises.term:
            detail = f"{name} restarts in term {state.term}, but it had voted or acknowledged in term {promises.term}"
            fail("vote-durability", detail)
        elif has_lost_vote:
            detail = f"{name} restarts without its vote for node {promises.votes[state.term]} in term {state.term}"
            fail("vote-durability", detail)
        elif last_index < index and must_have_entry:
            detail = f"{name} restarts with a log that ends at entry {last_index}, but it had acknowledged {index}"
            fail("log-durability", detail)

    def _check_step(self, process: NodeProcess, core: Core, _event: Event, effects: Effects) -> None:
        """Check Raft's invariants after one step of a node, and record the votes and acknowledgements it sends."""
        if process.has_ended:
            return

        promises = self._promises[process.node_id, core.incarnation]
        if promises.forgotten:
            self._check_fenced(promises, effects)
        if effects.configuration is not None and len(effects.configuration.voters) == 1:
            self._cluster.had_sole_voter = True
        if core.role == "leader" and self._leaders.get(core.term) is not process:
            self._check_new_leader(process, core)

        for message in effects.send:
            self._note_promise(process, promises, core, message)
        if effects.persist is not None:
            index, term = promises.entry
            if index > core.log.base.index and core.log.term_at(index) != term:
                promises.entry = (0, 0)  # a later leader has overwritten the acknowledged entry

        for entry in effects.apply:
            self._check_committed(core, entry)

    def _note_promise(self, process: NodeProcess, promises: _Promises, core: Core, message: Message) -> None:
        """Record the acknowledgement or vote in an outgoing message. A candidate's request is a vote for itself."""
        if type(message) is AppendEntriesResponse and message.success:
            if (message.term, message.index) > (promises.term, promises.index):
                promises.term = message.term
                promises.index = message.index
                promises.entry = (message.index, core.log.term_at(message.index))
        elif type(message) is RequestVote and not message.pre_vote:
            self._check_vote(process, promises, message.term, message.source)
        elif type(message) is RequestVoteResponse and message.granted and not message.pre_vote:
            self._check_vote(process, promises, message.term, message.target)

    def _check_committed(self, core: Core, entry: Entry) -> None:
        """Check that no node has committed a different entry at this index, and track the highest commit index."""
        first_term = self._committed.setdefault(entry.index, entry.term)
        if first_term != entry.term:
            detail = f"node {core.node_id} commits entry {entry.index} of term {entry.term}"
            self._journal.fail("state-machine-safety", f"{detail}, but that of term {first_term} was committed before")

        if entry.index > self.commit_index:
            self.commit_index = entry.index
            self._commit_term = core.term

    def _check_fenced(self, promises: _Promises, effects: Effects) -> None:
        """Check that an incarnation that has lost durable state never again answers an append or a vote request."""
        if any(type(message) in (AppendEntriesResponse, RequestVoteResponse) for message in effects.send):
            self._journal.fail("unfenced", f"{promises.forgotten}, and it answers peers without having been fenced")

    def _check_new_leader(self, process: NodeProcess, core: Core) -> None:
        """Check that a newly elected leader is the only one in its term, and has the last committed entry."""
        node_id = process.node_id
        self._journal.note("leader", f"node {node_id} becomes leader in term {core.term}", node_id)
        self._journal.cover_if("leader change", bool(self._leaders))

        first = self._leaders.setdefault(core.term, process)
        if first is not process:
            detail = f"nodes {first.node_id} and {node_id} were both elected in term {core.term}"
            self._journal.fail("election-safety", detail)

        # Delayed votes can elect a leader for an old term, which need not have what later terms committed.
        index = self.commit_index
        must_hold_entry = core.term > self._commit_term and index > core.log.base.index
        if must_hold_entry and core.log.term_at(index) != self._committed[index]:
            detail = f"node {node_id} leads term {core.term} without committed entry {index}"
            self._journal.fail("leader-completeness", detail)

    def _check_vote(self, process: NodeProcess, promises: _Promises, term: int, candidate: int) -> None:
        """Record a node's vote, and check that the node has not voted for another candidate in the same term."""
        if term > promises.term:
            promises.term = term
            promises.index = 0  # nothing is acknowledged in the new term yet

        first = promises.votes.setdefault(term, candidate)
        if first != candidate:
            detail = f"node {process.node_id} votes for both node {first} and node {candidate} in term {term}"
            self._journal.fail("one-vote-per-term", detail)

    async def check_final_states(self) -> None:
        """Wait until all members have applied the leader's whole log, and check that their states are equal."""
        cluster = self._cluster
        problem = await wait_out(lambda: unsettled(cluster, cluster.member_ids(), {}), CONVERGENCE_S)
        if problem:
            self._journal.fail("liveness", f"{CONVERGENCE_S:g} s after the last request, {problem}")
            return

        first, *others = cluster.member_ids()
        digest = cluster.nodes[first].raft.machine.digest()
        self._journal.digest.update(digest.encode())  # a replay of this seed must reach the same state
        for other in others:
            if cluster.nodes[other].raft.machine.digest() != digest:
                self._journal.fail("equal-states", f"nodes {first} and {other} end with different states")
