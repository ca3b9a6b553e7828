"""Checks that a core sends, acknowledges, commits and applies entries as soon as it may, and no sooner."""

from __future__ import annotations

from harness.simulation.core.contract.history import History
from harness.simulation.core.invariants import claims_of
from impl.raft.durability import MAX_HELD_MESSAGES
from impl.raft.events import Effects, Event, Loaded, Unreachable
from impl.raft.leader import Leader
from impl.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    InstallSnapshotResponse,
    Message,
    RequestVote,
    RequestVoteResponse,
)

PROMISES = (AppendEntriesResponse, InstallSnapshotResponse, RequestVote, RequestVoteResponse)


class ReplicationRules:
    def __init__(self, history: History) -> None:
        self._history = history
        self._core = history.core
        self._unanswered = 0  # appends, since all writes were last durable
        self._may_have_dropped = False  # responses, because too many waited for the disk
        self._hints: dict[tuple[int, int], set[int | None]] = {}  # for appends that did not match, by term and index

    def check(self, event: Event, effects: Effects) -> None:
        history = self._history
        core = self._core
        message = history.message
        if type(message) is AppendEntries:
            self._unanswered += 1
            if message.term == core.term:
                self._check_append(message, effects)
        elif history.was_leader:
            self._check_commit()
            if core.leader is not None:
                self._check_progress(core.leader, event)
        if core.leader is not None:
            self._check_backtracking(core.leader, effects)

        for sent in effects.send:
            if isinstance(sent, PROMISES):
                self._check_promise(sent)
        if effects.apply and effects.apply[-1].index > min(history.durable_index, core.commit_index):
            detail = f"applies entry {effects.apply[-1].index} before it is both committed and synced"
            raise history.violation("unsynced-promise", detail)
        if effects.store and effects.store[0].base.index <= core.commit_index:
            raise history.violation("wrong-replication", "stores a snapshot of entries that it has committed")

        if not history.unsynced:
            self._check_nothing_waits()
        elif core.durability.held >= MAX_HELD_MESSAGES:
            self._may_have_dropped = True

    def _check_nothing_waits(self) -> None:
        core = self._core
        if core.durability.held or (self._unanswered > 0 and not self._may_have_dropped):
            raise self._history.violation("stalled-replication", "has synced everything, but still owes a response")
        if core.commit_index > max(core.released_index, core.log.evicted):
            detail = f"does not apply entry {core.commit_index}, which is committed and synced"
            raise self._history.violation("stalled-replication", detail)
        self._unanswered = 0
        self._may_have_dropped = False

    def _check_promise(self, message: Message) -> None:
        history = self._history
        disk = history.durable_state
        term, vote, length = claims_of(message)
        lacks_vote = vote and disk.term == term and disk.voted_for != vote
        lacks_entries = type(message) is not RequestVote and term == self._core.term and length > history.durable_index
        if disk.term < term or lacks_vote or lacks_entries:
            detail = f"sends {message}, but has synced only {disk} and {history.durable_index} entries"
            raise history.violation("unsynced-promise", detail)

        if type(message) is AppendEntriesResponse:
            self._unanswered -= 1
            if not message.success and message.round:
                self._check_rejection(message)

    def _check_rejection(self, rejection: AppendEntriesResponse) -> None:
        hint = rejection.hint_index
        right_hints = self._hints.get((rejection.term, rejection.index))
        if right_hints is None:
            detail = f"rejects an append after entry {rejection.index}, which matches its log"
            raise self._history.violation("wrong-replication", detail)
        if hint not in right_hints and None not in right_hints:
            detail = f"proposes to continue after entry {hint}, which is not the last at which the logs can agree"
            raise self._history.violation("wrong-replication", detail)

    def _last_possible_match(self, append: AppendEntries) -> int | None:
        log = self._core.log
        for index in range(min(append.prev_log_index, log.last_index), log.base.index - 1, -1):
            if (log.term_at(index) or 0) <= append.prev_log_term:
                return index
        return None

    def _check_backtracking(self, leader: Leader, effects: Effects) -> None:
        """Check that a leader whose latest append is rejected goes back as far as the follower proposes."""
        history = self._history
        answer = history.message
        if type(answer) is AppendEntriesResponse and not answer.success and answer.term == history.term:
            peer = history.peers[answer.source]
            is_current = answer.index == peer.previous_index > peer.acknowledged
            highest = max(answer.hint_index, peer.acknowledged, self._core.log.base.index)
            if is_current and leader.progress[answer.source].next > highest + 1:
                detail = f"does not go back to entry {highest} after a rejection by node {answer.source}"
                raise history.violation("stalled-replication", detail)
        for sent in effects.send:
            if type(sent) is AppendEntries:
                history.peers[sent.target].previous_index = sent.prev_log_index

    def _check_append(self, append: AppendEntries, effects: Effects) -> None:
        history = self._history
        core = self._core
        log = core.log
        previous = append.prev_log_index
        is_match = previous < log.base.index or log.term_at(previous) == append.prev_log_term
        if not is_match:
            self._hints.setdefault((append.term, previous), set()).add(self._last_possible_match(append))

        verified = previous + len(append.entries) if is_match else 0
        expected = max(history.commit_index, min(append.leader_commit, verified))
        if core.commit_index != expected:
            detail = f"has the commit index {core.commit_index}, but its leader has shown it {expected}"
            raise history.violation("wrong-commit", detail)

        is_heartbeat = is_match and not append.entries
        if (
            is_heartbeat
            and not effects.send
            and not any(batch.hard_state or batch.base for batch, _ in history.unsynced)
        ):
            raise history.violation("stalled-replication", "lets the response to a heartbeat wait for its disk")

    def _may_commit(self, index: int, configuration: Configuration | None = None) -> bool:
        history = self._history
        return self._core.log.term_at(index) == history.term and history.has_quorum(
            lambda peer: peer.acknowledged >= index, configuration, counts_self=history.durable_index >= index
        )

    def _check_commit(self) -> None:
        history = self._history
        index = self._core.commit_index
        if index != history.commit_index and not (
            self._may_commit(index, history.configuration) or self._may_commit(index)
        ):
            detail = f"commits entry {index}, which is of an earlier term or not synced on a quorum"
            raise history.violation("wrong-commit", detail)

        if self._core.leader is not None and index < history.last_index:
            for reached in {history.durable_index, *[peer.acknowledged for peer in history.peers.values()]}:
                if reached > index and self._may_commit(reached):
                    raise history.violation(
                        "stalled-replication", f"does not commit entry {reached}, which a quorum has"
                    )

    def _check_progress(self, leader: Leader, event: Event) -> None:
        history = self._history
        log = self._core.log
        for node_id, progress in leader.progress.items():
            acknowledged = history.peers[node_id].acknowledged
            if progress.match != acknowledged:
                detail = f"counts {progress.match} entries for node {node_id}, which has acknowledged {acknowledged}"
                raise history.violation("wrong-replication", detail)
            if not progress.replicating:
                continue

            if type(event) is Unreachable and event.peer == node_id:
                raise history.violation("wrong-replication", f"keeps pipelining to node {node_id} after a loss")
            if not log.base.index < progress.next <= log.last_index:
                continue

            # Each append in flight has at least one unacknowledged entry.
            sizes = progress.in_flight_sizes[: progress.next - 1 - acknowledged]
            settings = self._core.settings
            has_room = len(sizes) < settings.max_in_flight_appends and sum(sizes) < settings.max_in_flight_bytes
            if has_room and self._has_entry_at_hand(node_id, progress.next, event):
                detail = f"does not send entry {progress.next} to node {node_id}, although its window has room"
                raise history.violation("stalled-replication", detail)

    def _has_entry_at_hand(self, node_id: int, index: int, event: Event) -> bool:
        log = self._core.log
        if type(event) is Loaded and event.peer == node_id and event.entries:
            last = event.entries[-1]
            if event.entries[0].index <= index <= last.index and log.term_at(last.index) == last.term:
                return True
        return index > log.evicted
