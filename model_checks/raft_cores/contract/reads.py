"""Checks that a core answers each read once: when a quorum, a lease or its leader confirms it (dissertation 6.4)."""

from telegraft.impl.raft.events import Effects, Event, Read, Token, Withdraw
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.messages import NO_ROUND, NOBODY, ReadIndex, ReadIndexResponse
from telegraft.model_checks.raft_cores.contract.history import History
from telegraft.spec.raft.obligations import refusals
from telegraft.spec.raft.obligations.reads import check_request


class ReadRules:
    def __init__(self, history: History) -> None:
        self._history = history
        self._core = history.core

        # For each waiting read, the last round or request that began before it, and so cannot confirm it.
        self._local: dict[Token, int] = {}
        self._remote: dict[tuple[int, int, int], list[int]] = {}  # by follower, run id and request; with duplicates

        self._round = NO_ROUND  # the latest of this term
        self._reconfigured_round = NO_ROUND  # the last that may have begun under another configuration

        self._context = 0  # of the last request to the leader
        self._asked_at = 0

    def check(self, event: Event, effects: Effects) -> None:
        history = self._history
        leader = self._core.leader
        message = history.message
        if type(event) is Read:
            last = self._round if history.was_leader else self._context
            self._local |= dict.fromkeys(event.tokens, last)
        elif type(message) is ReadIndex:
            key = (message.source, message.run_id, message.context)
            self._remote.setdefault(key, []).append(self._round)

        if leader is not None:
            self._note_rounds(leader, effects)
        if self._local or self._remote or effects.reads:
            self._check_answers(event, effects)
            self._check_waiting()

    def _note_rounds(self, leader: Leader, effects: Effects) -> None:
        if not self._history.was_leader:
            self._reconfigured_round = NO_ROUND
        self._round = leader.round
        if effects.configuration is not None:
            self._reconfigured_round = leader.round

    def _count_waiting(self) -> int:
        return len(self._local) + sum(map(len, self._remote.values()))

    def _has_own_commit(self) -> bool:
        return self._core.log.term_at(self._core.commit_index) == self._history.term

    def _is_confirmed(self, number: int) -> bool:
        return self._history.has_quorum(lambda peer: peer.round >= number)

    def _check_answers(self, event: Event, effects: Effects) -> None:
        history = self._history
        withdrawn = event.token if type(event) is Withdraw and not history.was_leader else None
        for refused in effects.refused:
            if refused.token in self._local:
                self._causes(is_withdrawn=refused.token == withdrawn).check([refused.reason])
                del self._local[refused.token]
        if withdrawn in self._local:
            self._causes(is_withdrawn=True).check((), is_accepted=True)

        for ready in effects.reads:
            if ready.token not in self._local:
                raise history.violation("unconfirmed-read", "confirms a read that is not waiting")
            last = self._local.pop(ready.token)
            if not history.was_leader:
                self._check_relayed(last, ready.index)
            elif not (type(event) is Read and event.lease and ready.token in event.tokens):  # else a lease serves it
                self._check_confirmed(last, ready.index)

        answer = self._leaders_answer()
        if (
            answer is not None
            and not history.was_leader
            and any(last < answer.context for last in self._local.values())
        ):
            raise history.violation("stalled-read", "keeps a read waiting that its leader has answered")
        for message in effects.send:
            if type(message) is ReadIndex:
                if message.context <= self._context:
                    raise history.violation("unconfirmed-read", "reuses the number of a request for a read index")
                self._context = message.context
                self._asked_at = history.ticks
            elif type(message) is ReadIndexResponse:
                self._check_response(message)

    def _leaders_answer(self) -> ReadIndexResponse | None:
        """Return the message of this step if it answers a request of this process."""
        message = self._history.message
        if type(message) is not ReadIndexResponse or message.run_id != self._core.settings.run_id:
            return None
        return message if message.context <= self._context else None

    def _check_relayed(self, last_context: int, index: int) -> None:
        answer = self._leaders_answer()
        if answer is None or not answer.granted or answer.index != index or answer.context <= last_context:
            detail = f"reads at index {index}, which is not its leader's answer to a request made after the read began"
            raise self._history.violation("unconfirmed-read", detail)

    def _check_confirmed(self, last_round: int, index: int) -> None:
        history = self._history
        was_confirmed = history.has_quorum(lambda peer: peer.round > last_round, history.configuration)
        if not self._has_own_commit() or not (was_confirmed or self._is_confirmed(last_round + 1)):
            detail = f"allows a read at index {index} without a commit of its term and a lease or a new round"
            raise history.violation("unconfirmed-read", detail)

    def _check_response(self, response: ReadIndexResponse) -> None:
        history = self._history
        key = (response.target, response.run_id, response.context)
        if key not in self._remote:
            raise history.violation("unconfirmed-read", f"sends node {response.target} an unrequested read index")

        rounds = self._remote[key]
        if response.granted:
            self._check_confirmed(rounds.pop(0), response.index)
        else:
            is_deposed = self._core.leader is None or (history.message and history.message.term > history.term)
            if not is_deposed:
                self._causes().check(["overloaded"])
            rounds.pop()
        if not rounds:
            del self._remote[key]

    def _causes(self, *, is_withdrawn: bool = False) -> refusals.Causes:
        history = self._history
        answer = self._leaders_answer()
        return refusals.of_read(
            has_leader=history.leader_id != NOBODY,
            is_denied=answer is not None and not answer.granted,
            has_changed_leader=history.leader_id != self._core.leader_id,
            fits=self._count_waiting() <= self._core.settings.max_pending_reads,
            is_withdrawn=is_withdrawn,
        )

    def _check_waiting(self) -> None:
        """Check that the reads that remain have something to wait for."""
        history = self._history
        core = self._core
        waiting = self._count_waiting()
        counted = core.leader.reads.pending if core.leader else core.follower.pending_reads
        if counted != waiting:
            raise history.violation("stalled-read", f"holds {counted} reads, while {waiting} are unanswered")
        if not waiting:
            return

        self._causes().check((), is_accepted=True)
        if core.leader is None:
            check_request(
                history.ticks - self._asked_at,
                history.timing,
                covers_oldest=min(self._local.values()) < self._context,
                covers_newest=max(self._local.values()) < self._context,
            )
            return

        latest = core.leader.round
        if self._has_own_commit() and latest > self._reconfigured_round and self._is_confirmed(latest):
            raise history.violation("stalled-read", "keeps reads waiting, although a quorum has answered every round")
