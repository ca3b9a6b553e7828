"""Queries each node's state machine directly, and compares the replies with the specification.

A stale cache shows only if one node is asked the same question before and after a change, which clients seldom do. An
*audit* asks about every session and membership that ever existed, at a fraction of the cost of an HTTP request each.
It also fills the caches, so some plans have none.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

from telegraft.harness.chat.replay.differences import contrast, shortened
from telegraft.harness.chat.replay.specified_log import CommittedWrite, execute
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.model_checks.conformance.chat_lockstep import same, to_impl, to_spec
from telegraft.spec.chat import ReadMessages
from telegraft.spec.chat.account_types import FindSession, InSession, SessionOpened, State
from telegraft.spec.chat.user_views import FindOwnChat

PAGE_MESSAGES = 6

AFTER_INSTALL = "audit after a snapshot was installed"
COVERAGE = (AFTER_INSTALL,)


class Audits:
    """Audits a node after a share ``rate`` of its batches, and after the first that follows a snapshot's install."""

    def __init__(self, rate: float, cluster: ChatCluster, log: CommittedLog, journal: Journal) -> None:
        self._rate = rate
        self._log = log
        self._journal = journal
        self._random = substream(cluster.seed, "audits")
        self._sessions: list[int] = []
        self._memberships: dict[tuple[int, int], None] = {}  # user and chat
        self._restores: dict[ChatProcess, int] = {}  # at the last audit
        if rate and log.is_specified:
            journal.observe(log.on_write, self._note_write)
            journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: ChatProcess) -> None:
        self._journal.observe(process.node.raft.on_applied, partial(self._audit, process))

    def _note_write(self, write: CommittedWrite) -> None:
        if isinstance(write.reply, SessionOpened):
            self._sessions.append(write.reply.session_id)
        for chat in self._log.states[-1].chat.chats:
            for user_id in sorted(chat.members):
                self._memberships[user_id, chat.chat_id] = None

    def _queries(self, state: State) -> Iterator[tuple[int, Any]]:
        """Yield (session id, query) for every session and membership that ever existed. Id 0 means no session."""
        for session_id in self._sessions:
            yield 0, FindSession(session_id)

        logins = {session.user_id: session.session_id for session in state.sessions if not session.scope}
        for user_id, chat_id in self._memberships:
            yield logins.get(user_id, 0), ReadMessages(user_id, chat_id, 0, PAGE_MESSAGES)
            yield logins.get(user_id, 0), FindOwnChat(user_id, chat_id)

    def _audit(self, process: ChatProcess, *_batch: object) -> None:
        """After a node has applied a batch, sometimes compare its answers to queries with the specification.

        The first batch after a snapshot is always audited, because installing a snapshot can leave caches stale.
        """
        if process.has_ended or self._journal.failure:
            return

        applier = process.node.raft.applier
        restores = applier.statistics().restored
        follows_install = restores > self._restores.get(process, 0)
        if not follows_install and self._random.random() >= self._rate:
            return

        self._restores[process] = restores
        self._journal.cover_if(AFTER_INSTALL, follows_install)
        self._compare_replies(process)

    def _compare_replies(self, process: ChatProcess) -> None:
        """Run the audit's queries on a node's state machine, and fail if a reply differs from the specification's."""
        machine = process.node.raft.machine
        index = machine.applied_index
        state = self._log.states[index]
        for session_id, query in self._queries(state):
            request: Any = to_impl(InSession(session_id, query) if session_id else query)
            try:
                reply = machine.query(request)
            except process.node.raft.applier.storage_errors:
                return  # a query may fail while the simulated disk is full
            except Exception as error:  # the node's own, and not an error of this check
                self._journal.fail("specified-reply", f"node {process.node_id} fails {shortened(query)}: {error!r}")
                return

            actual = to_spec(reply)
            _, expected = execute(state, session_id, query)
            if not same(actual, expected):
                difference, _ = contrast(actual, expected)
                detail = f"after entry {index}, node {process.node_id} answers {shortened(query)} with {difference}"
                self._journal.fail("specified-reply", detail)
