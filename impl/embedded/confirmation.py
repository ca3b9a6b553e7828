"""Withholds each result until a quorum has computed the same one, and the log says so.

Theory of operation
-------------------
Raft makes replicas agree on commands. They agree on results only if they run equivalent code, which an upgrade can
break. So each follower reports the outcomes of its unconfirmed commands to the leader. The leader logs those that a
quorum shares, even against its own, in a *receipt*. One receipt covers all commands since the last.

A response, or the answer to a query, is released once its node has applied a receipt that matches. So the log holds the
outcome of every acknowledged command, and whoever applies that command later is checked against it:

- A node that replays its own log and gets another outcome has other code than before. It stops.
- A running voter goes out of service and is rebuilt (``telegraft.impl.node.integrity.rebuild``). It stops if no quorum
  could do that.
- If no quorum agrees, there is no receipt. The leader raises an alarm and refuses commands until one does.

A receipt may be stuck, as when the disks are full. Reads must go on, so the nodes then report to each other, and each
answers queries as far as a quorum shares its outcomes.

Reports and receipts also carry hashes of the state (``telegraft.impl.embedded.state_hashes``), which are checked in the
same way. A receipt waits for a hash only while voters have reported different ones, and no quorum has decided between
them.

Reports are not acknowledged. They are repeated periodically, and to each new leader.
"""

from collections import defaultdict
from contextlib import suppress

import msgspec
import structlog
import trio
from msgspec import msgpack

from telegraft.impl.embedded.mismatches import MISMATCH_ADVICE, Mismatch, name_of
from telegraft.impl.embedded.records import DigestHash, Outcome, Receipt, Report
from telegraft.impl.embedded.replica import Replica
from telegraft.impl.embedded.state_hashes import StateHashes
from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import DISPUTED, DIVERGED, RESULTS_DISPUTED
from telegraft.impl.node.node import Node
from telegraft.impl.node.replication.futures import LeaderChanged
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.raft.configuration import all_voters
from telegraft.impl.raft.messages import NOBODY, NodeId
from telegraft.impl.raft.quorum import has_quorum
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.runtime.formats import FORMAT

OUTCOMES_KIND = 120
"""The kind of a follower's report. The number is part of the wire format."""

MAX_OUTCOMES = 1024
"""The most outcomes in one report or receipt: about 20 KB."""


_decode_report = msgpack.Decoder(list[Outcome] | Report).decode

log = structlog.get_logger()


class Confirmation:
    """One node's part in confirming outcomes."""

    def __init__(self, raft: Node[Replica], hashes: StateHashes, *, needs_quorum: bool) -> None:
        self._raft = raft
        self._core = raft.driver.core
        self._replica = raft.machine
        self._hashes = hashes
        self._needs_quorum = needs_quorum

        self._reports: dict[NodeId, dict[int, Outcome]] = {}  # each member's latest, by index
        self._reported_hashes: dict[NodeId, tuple[DigestHash, ...]] = {}
        self._oldest_index = 0  # of the unconfirmed commands at the last periodic check
        self._agreed_without_receipt: set[Outcome] = set()
        self._wants_hash = False  # of commands that were not marked
        self._announced_index = 0  # the commit index for which it has last sent heartbeats
        self._disputed_index = 0  # at the last periodic check
        self._logged_mismatch: Mismatch | None = None
        self._wake = Wakeup()

        raft.on_broadcast[OUTCOMES_KIND] = self._receive
        # Before the entries count as applied, or the node could report no backlog as it stops, and be given a vote.
        raft.on_applied.append(lambda _entries, _responses: self._stop_if_beyond_repair())
        raft.clock.on_check += [self._update_dispute, self._hash_if_due, self._share_if_stuck]

    # --- for requests ------------------------------------------------------------------------------------------------

    def is_confirmed(self, index: int, generation: int, *, is_query: bool) -> bool:
        """Return whether a result from the state at ``index`` may be released. Raises ``LeaderChanged``, so that the
        request is repeated, if that state was wrong or has been replaced."""
        replica = self._replica
        awaits_hash = replica.awaits_hash()
        is_confirmed = not replica.awaits_receipt(index)
        if is_query and self._agreed_without_receipt:
            outcomes = [command.outcome for command in replica.unconfirmed[:] if command.outcome.entry_index <= index]
            is_confirmed = self._agreed_without_receipt.issuperset(outcomes)
        if replica.mismatch or replica.generation != generation:
            raise LeaderChanged
        return is_confirmed and not awaits_hash

    def check_undisputed(self) -> None:
        """Raise ``NotDone`` while the states differ and no majority can tell whether this node's is the right one."""
        if DISPUTED not in self._raft.alarms:
            return
        if not has_quorum(self._core.configuration, [self._core.node_id]):  # a learner cannot silence a sole voter
            raise NotDone(DISPUTED.name, self._raft.alarms.details()[DISPUTED.name])

    def marks_entry(self) -> bool:
        """On the leader, decide whether the members hash their states after the entry that is about to be logged."""
        if not self._may_mark():
            return False
        self._hashes.note_marked()
        return True

    def _may_mark(self) -> bool:
        if not self._needs_quorum or DISPUTED in self._raft.alarms or self._raft.captures.is_running:
            return False
        return self._hashes.may_mark()

    def check_room(self) -> None:
        """Raise ``NotDone`` if another command could not be confirmed."""
        self.check_undisputed()
        if RESULTS_DISPUTED in self._raft.alarms:
            raise NotDone(RESULTS_DISPUTED.name, self.why_unconfirmed())
        if len(self._replica.unconfirmed) >= self._raft.limits.max_open_requests:
            raise NotDone(reasons.OVERLOADED, "too many commands wait for a majority to apply them")

    def why_unconfirmed(self) -> str:
        late = "no majority has confirmed the result of a command in time"
        return self._raft.alarms.details().get(RESULTS_DISPUTED.name, late)

    # --- events ------------------------------------------------------------------------------------------------------

    def check(self) -> None:
        """Act on a change of the state or of the leader. Raises ``ReplayMismatch``, which stops the node."""
        self._stop_if_beyond_repair()
        if self._replica.mismatch:
            self._leave_service(self._replica.mismatch)
        elif self._replica.unconfirmed or self._hashes.unconfirmed:
            self._wake.notify()

    def _stop_if_beyond_repair(self) -> None:
        mismatch = self._replica.mismatch
        if mismatch is None:
            return

        configuration = self._core.configuration
        others = all_voters(configuration) - {self._core.node_id}
        can_be_rebuilt = len(others) > 1 and has_quorum(configuration, others)
        if not can_be_rebuilt or (mismatch.is_of_result and not self._core.is_voter):
            raise mismatch.error()

    def _leave_service(self, mismatch: Mismatch) -> None:
        if mismatch != self._logged_mismatch:
            self._logged_mismatch = mismatch
            log.error("a result or a state differs from the majority's", detail=mismatch.problem, do=mismatch.advice)
        if DIVERGED not in self._raft.alarms:
            self._raft.suspect_state(mismatch.problem)

    def forget(self, peer: NodeId) -> None:
        """Drop the report of a peer that may have restarted with other code."""
        self._reports.pop(peer, None)
        self._reported_hashes.pop(peer, None)

    def _receive(self, source: NodeId, body: bytes) -> None:
        with suppress(msgspec.MsgspecError, ValueError):
            decoded = _decode_report(body)
            report = decoded if isinstance(decoded, Report) else Report(decoded, ())
            self._record(source, report.outcomes)
            self._reported_hashes[source] = report.hashes
            if self._core.role == "leader":
                self._wake.notify()

    def _record(self, member: NodeId, outcomes: list[Outcome]) -> None:
        self._reports[member] = {outcome.entry_index: outcome for outcome in outcomes}

    # --- reports and receipts ----------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Background task: report outcomes to the leader or, on the leader, log receipts."""
        core = self._core
        while True:
            await self._wake.wait()
            if self._replica.mismatch or core.leader_id == NOBODY:
                continue

            outcomes = self._own_outcomes()
            if core.role != "leader":
                if outcomes or self._hashes.unconfirmed:
                    self._raft.requests.notify(core.leader_id, OUTCOMES_KIND, self._encode_report(outcomes))
            elif core.log.term_at(self._replica.applied_index) == core.term:  # no earlier leader's receipt can follow
                try:
                    await self._confirm(outcomes)
                except NotDone, OutcomeUnknown, LeaderChanged:
                    await trio.sleep(self._raft.limits.retry_pause_s)
                    self._wake.notify()

    def _own_outcomes(self) -> list[Outcome]:
        return [command.outcome for command in self._replica.unconfirmed[:MAX_OUTCOMES]]

    def _encode_report(self, outcomes: list[Outcome]) -> bytes:
        hashes = self._hashes.unconfirmed
        if hashes:
            return msgpack.encode(Report(outcomes, hashes))
        return msgpack.encode(outcomes)

    async def _confirm(self, own: list[Outcome]) -> None:
        """Log a receipt for the oldest commands, as far as a quorum agrees on them."""
        agreed = self._agreed(own)
        if agreed:
            self._raft.alarms.clear(RESULTS_DISPUTED)

        confirmed_hash = self._quorum_hash()
        asks_for_hash = self._wants_hash and self.marks_entry()
        self._wants_hash = False

        deadline = trio.current_time() + self._raft.limits.request_timeout_s
        if agreed or confirmed_hash is not None or asks_for_hash:
            receipt = Receipt(agreed, confirmed_hash=confirmed_hash, asks_for_hash=asks_for_hash)
            await self._raft.writes.write(receipt, deadline)
        elif own and self._announced_index < own[0].entry_index:
            self._announced_index = self._core.commit_index
            await self._raft.reads.read_index(deadline)  # its heartbeats tell the followers to apply the commands

    def _agreed(self, own: list[Outcome]) -> list[Outcome]:
        """Return the quorum's outcomes for these commands, up to the first that has none."""
        self._record(self._core.node_id, own)
        if not self._needs_quorum:
            return own
        if self._has_disputed_hash():
            return []

        # Usually a quorum has reported exactly the same, which is cheaper to test at once.
        expected = self._reports[self._core.node_id].items()
        identical = [member for member, report in self._reports.items() if expected <= report.items()]
        if has_quorum(self._core.configuration, identical):
            return own

        agreed = []
        for index, _, _ in own:
            outcome = self._quorum_outcome(index)
            if outcome is None:
                break
            agreed.append(outcome)
        return agreed

    def _members_by_hash(self) -> dict[DigestHash, list[NodeId]]:
        """Return who has reported each hash that is later than the last in the log."""
        self._reported_hashes[self._core.node_id] = self._hashes.unconfirmed
        members = defaultdict(list)
        for member, hashes in self._reported_hashes.items():
            for reported in hashes:
                if reported.entry_index > self._hashes.confirmed_index:
                    members[reported].append(member)
        return members

    def _quorum_hash(self) -> DigestHash | None:
        """Return the latest hash that a quorum has reported, if it is not logged yet."""
        members = self._members_by_hash()
        shared = [reported for reported in members if has_quorum(self._core.configuration, members[reported])]
        return max(shared, default=None)

    def _has_disputed_hash(self) -> bool:
        """Return whether voters have different hashes of one entry, and no quorum shares that or a later one."""
        members = self._members_by_hash()
        if len({reported.entry_index for reported in members}) == len(members):
            return False

        voters = all_voters(self._core.configuration)
        decided = self._quorum_hash()
        decided_index = decided.entry_index if decided is not None else 0
        indexes = [reported.entry_index for reported in members if not voters.isdisjoint(members[reported])]
        return any(index > decided_index and indexes.count(index) > 1 for index in indexes)

    def _quorum_outcome(self, index: int) -> Outcome | None:
        for members in self._members_by_outcome(index).values():
            if has_quorum(self._core.configuration, members):
                # Their hashes of a frozendict may differ, which only a member of format 12 would not accept.
                formats = {peer.node_id: peer.format for peer in self._raft.versions.members()}
                oldest = min(members, key=lambda member: formats.get(member, FORMAT))
                return self._reports[oldest][index]
        return None

    def _members_by_outcome(self, index: int) -> dict[Outcome, list[NodeId]]:
        members = defaultdict(list)
        for member, report in self._reports.items():
            if index in report:
                members[self._replica.comparable(report[index])].append(member)
        return members

    # --- periodic checks ---------------------------------------------------------------------------------------------

    def _hash_if_due(self) -> None:
        """Have the state hashed if no confirmed hash covers the last command, and no new commands bring a mark."""
        oldest = self._replica.unconfirmed[:1]
        if oldest and oldest[0].outcome.entry_index != self._oldest_index:
            return

        is_covered = self._replica.changed_index <= self._hashes.confirmed_index
        if self._core.role == "leader" and not is_covered and self._may_mark():
            self._wants_hash = True
            self._wake.notify()

    def _share_if_stuck(self) -> None:
        """Compare outcomes with all members if two checks in a row find the same command without a receipt."""
        own = self._own_outcomes()
        index = own[0].entry_index if own else 0
        self._agreed_without_receipt = set()
        if own and index == self._oldest_index and not self._replica.mismatch:
            self._raft.requests.broadcast(OUTCOMES_KIND, self._encode_report(own))
            self._agreed_without_receipt = set(self._agreed(own))
        self._oldest_index = index

    def _update_dispute(self) -> None:
        """Raise the alarm if two checks in a row find the oldest command with several outcomes and no quorum."""
        oldest = self._replica.unconfirmed[:1]
        index = oldest[0].outcome.entry_index if oldest else 0
        groups = sorted(map(sorted, self._members_by_outcome(index).values()))
        if self._core.role != "leader" or len(groups) < 2 or self._quorum_outcome(index) is not None:
            self._disputed_index = 0
            self._raft.alarms.clear(RESULTS_DISPUTED)
            return

        if index == self._disputed_index:
            sides = " against ".join("+".join(map(str, group)) for group in groups)
            self._raft.alarms.activate(
                RESULTS_DISPUTED,
                f"{name_of(oldest[0])} gives different results (node {sides}), and nothing is acknowledged until a "
                f"majority agrees. {MISMATCH_ADVICE}",
            )
        self._disputed_index = index
