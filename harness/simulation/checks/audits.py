"""Queries each node's state machine directly, and compares the replies with the specification.

A stale cache shows only if one node is asked the same question before and after a change, which clients seldom do. An
*audit* asks about every session and membership that ever existed, at a fraction of the cost of an HTTP request each.
It also fills the caches, so some plans have none.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from harness.chat.replay.differences import contrast, shortened
from harness.chat.replay.specified_log import CommittedWrite, execute
from harness.randomness import substream
from harness.simulation.checks.committed_log import CommittedLog
from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from model_checks.conformance.chat_lockstep import same, to_impl, to_spec
from spec.chat import ReadMessages
from spec.chat.account_types import FindSession, InSession, SessionOpened, State

PAGE_MESSAGES = 6

COVERAGE = ("audit after a snapshot was installed",)


class Audits:
    """Audits a node after a share ``rate`` of its batches, and after the first that follows a snapshot's install."""

    def __init__(self, rate: float, cluster: SimulatedCluster, log: CommittedLog, journal: Journal) -> None:
        self._rate, self._log, self._journal = rate, log, journal
        self._random = substream(cluster.seed, "audits")
        self._sessions: list[int] = []
        self._memberships: dict[tuple[int, int], None] = {}  # user and chat
        self._restores: dict[NodeProcess, int] = {}  # at the last audit
        if rate and log.is_specified:
            log.on_write.append(self._note_write)
            cluster.on_start.append(lambda process: process.node.raft.on_applied.append(partial(self._audit, process)))

    def _note_write(self, write: CommittedWrite) -> None:
        if isinstance(write.reply, SessionOpened):
            self._sessions.append(write.reply.session_id)
        chats = self._log.states[-1].chat.chats
        self._memberships |= {(user_id, chat.chat_id): None for chat in chats for user_id in sorted(chat.members)}

    def _queries(self, state: State) -> Iterator[tuple[int, Any]]:
        """Yield each query, with the session in which to run it or 0."""
        yield from ((0, FindSession(session_id)) for session_id in self._sessions)
        logins = {one.user_id: one.session_id for one in state.sessions if not one.scope}
        for user_id, chat_id in self._memberships:
            yield logins.get(user_id, 0), ReadMessages(user_id, chat_id, 0, PAGE_MESSAGES)

    def _audit(self, process: NodeProcess, *_batch: object) -> None:
        raft = process.node.raft
        restores = raft.applier.statistics().restored
        follows_install = restores > self._restores.get(process, 0)
        if process.has_ended or self._journal.failure or not (follows_install or self._random.random() < self._rate):
            return
        self._restores[process] = restores
        self._journal.coverage[COVERAGE[0]] += follows_install
        state = self._log.states[index := raft.machine.applied_index]
        with suppress(*raft.applier.storage_errors):  # the disk is full
            for session_id, query in self._queries(state):
                asked: Any = to_impl(InSession(session_id, query) if session_id else query)
                found, (_, wanted) = to_spec(raft.machine.query(asked)), execute(state, session_id, query)
                if not same(found, wanted):
                    detail = f"after entry {index}, node {process.node_id} answers {shortened(query)} with"
                    self._journal.fail("specified-reply", f"{detail} {contrast(found, wanted)[0]}")
