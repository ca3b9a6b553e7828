"""Replays the committed log through the specification, and compares every node with the result.

A simulation sees each entry as it is applied, so there is no order to search for.
"""

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Any

from telegraft.harness.chat.replay.differences import contrast, shortened
from telegraft.harness.chat.replay.specified_log import CommittedWrite, SpecifiedLog, commands_in, execute
from telegraft.harness.chat.replicas import PURGE_TIMEOUT_S, files_with_bytes, kept_bytes_error
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.outcome import Event, Journal
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects
from telegraft.impl.raft.messages import Entry
from telegraft.model_checks.conformance.chat_lockstep import LogicalState, implemented_state, specified_state, to_spec
from telegraft.spec import chat
from telegraft.spec.chat.account_types import State
from telegraft.spec.chat.file_types import File
from telegraft.spec.chat.files import files_of


def entries_between(process: ChatProcess, first: int, last: int) -> list[Entry]:
    """Return the entries from ``first`` to ``last`` that a node's log holds, in memory or on disk."""
    raft = process.node.raft
    log = raft.driver.core.log
    first = max(first, log.base.index + 1)
    last_evicted = min(last, log.evicted)

    evicted: list[Entry] = []
    while first + len(evicted) <= last_evicted:
        # The machine's disk stays readable when the process has just been killed.
        extent = raft.log_reader.wal.read(first + len(evicted), last_evicted, disk=process.machine.disk)
        if not extent:
            break
        evicted += extent
    return [*evicted, *log.slice(first, last)]


class CommittedLog(SpecifiedLog):
    """The entries that any node has applied. Without ``is_specified``, nodes are compared only with each other."""

    def __init__(self, cluster: ChatCluster, journal: Journal, *, is_specified: bool = True) -> None:
        super().__init__()
        self.is_specified = is_specified
        self.entries: list[Entry] = []
        self.sent_files: dict[int, tuple[File, ...]] = {}
        """By message id, also for messages that were deleted since."""
        self.bot_labels: dict[int, str] = {}
        """Likewise, as they were before any erasure."""
        self.on_write: list[Callable[[CommittedWrite], None]] = []
        """Observers of each command, when the first node applies it."""
        self.requests_for: Callable[[Sequence[CommittedWrite]], Sequence[Event]] = lambda _: ()
        """Returns the clients' requests for some commands, as evidence."""
        self._cluster = cluster
        self._journal = journal
        self._replies: dict[int, tuple[int, Any]] = {}  # by index: the first node to apply it, and its reply
        self._specified_replies: dict[int, Any] = {}
        self._proposed_s: dict[tuple[int, int], float] = {}  # by index and term
        self._positions: dict[ChatProcess, tuple[int, int]] = {}  # the last index, and the snapshots restored by then
        journal.observe(cluster.on_start, self._observe)

    def _fail(self, name: str, node_id: int, step: str, detail: str, writes: Sequence[CommittedWrite]) -> None:
        last = Event(self._cluster.clock.now, "node", f"node {node_id} {step}", (node_id,))
        self._journal.fail(name, f"node {node_id} {detail}", (*self.requests_for(writes), last))

    def _observe(self, process: ChatProcess) -> None:
        """Start following the entries that a newly started node proposes and applies."""
        raft = process.node.raft
        self._journal.observe(raft.on_applied, partial(self._check_applied, process))
        self._journal.observe(raft.driver.on_step, self._note_proposals)

        applied = raft.machine.applied_index
        self._positions[process] = (applied, 0)

        # A shutdown can save an applied batch before observers are told of it. Read such entries from the node's log.
        if applied > self.last_index:
            for entry in entries_between(process, self.last_index + 1, applied):
                self._append(entry)

    def _note_proposals(self, _core: Core, _event: object, effects: Effects) -> None:
        for accepted in effects.accepted:
            self._proposed_s[accepted.index, accepted.term] = self._cluster.clock.now

    def _check_applied(self, process: ChatProcess, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        """Check that a node applies entries once and in order, and that each entry and its reply are correct."""
        if process.has_ended or self._journal.failure:
            return

        last, restored_before = self._positions[process]
        applier = process.node.raft.applier.statistics()
        follows_snapshot = applier.restored > restored_before
        if follows_snapshot and applier.rebuilds:
            last = 0  # a rebuilt state may be earlier than the one that it replaces

        # Only the first entry after a snapshot may skip ahead, and not past what any node has applied.
        highest_allowed = self.last_index + 1 if follows_snapshot else last + 1
        for entry, reply in zip(entries, replies, strict=True):
            if not last < entry.index <= highest_allowed:
                detail = f"applies entry {entry.index} after entry {last}, but must apply each entry once and in order"
                self._fail_at(process.node_id, entry.index, "apply-order", detail)
                return
            self._check_entry(process.node_id, entry, reply)
            last = entry.index
            highest_allowed = last + 1
        self._positions[process] = (last, applier.restored)

    def _check_entry(self, node_id: int, entry: Entry, reply: Any) -> None:
        """Check an entry that a node has applied, and the reply that its state machine gave.

        The first node to apply the entry is compared with the specification, and later nodes with that first node.
        """
        if entry.index > self.last_index:
            self._append(entry)

        first_node, first_reply = self._replies.setdefault(entry.index, (node_id, reply))
        if entry != self.entries[entry.index - 1]:
            detail = f"applies entry {entry.index}, but node {first_node} applied another at that index"
            self._fail_at(node_id, entry.index, "state-machine-safety", detail)
            return
        if reply != first_reply:
            detail = f"applies entry {entry.index} with the reply {shortened(reply)}"
            detail += f", but node {first_node} with {shortened(first_reply)}"
            self._fail_at(node_id, entry.index, "equal-replies", detail)
            return

        writes = self._specified_replies.pop(entry.index, None)
        if not writes:
            return  # already compared for another node, or the entry has no commands
        replies = reply if type(reply) is tuple else (reply,)  # a batch has one reply per command
        for write, actual in zip(writes, map(to_spec, replies), strict=True):
            if type(actual) is not type(write.reply) or actual != write.reply:
                self._fail_reply(node_id, write, actual)

    def _fail_at(self, node_id: int, index: int, name: str, detail: str) -> None:
        self._fail(name, node_id, f"applies entry {index}", detail, self.writes_at(index)[:2])

    def _fail_reply(self, node_id: int, write: CommittedWrite, actual: Any) -> None:
        """Fail the run because a node's reply to ``write`` differs from the specification's.

        The report names the earlier write that determines the correct reply, if there is one.
        """

        def specified_reply(state: State) -> Any:
            _, reply = execute(state, write.session_id, write.command, write.step_limit, write.rules_version)
            return reply

        def retry_key(committed: CommittedWrite) -> list[Any]:
            return [getattr(committed.command, name, None) for name in ("txn_id", "chat_id", "actor", "username")]

        txn_id, chat_id, *_ = retry_key(write)
        earlier_attempts = [other for other in self.writes[: write.position] if retry_key(other) == retry_key(write)]
        if txn_id and earlier_attempts:
            causes = earlier_attempts[:1]
            difference, _ = contrast(actual, write.reply)
            text = f"{difference}, because entry {causes[0].log_index} has the same transaction id"
        else:
            text, causes = self.explain(actual, write.reply, write.log_index - 1, specified_reply, chat_id)

        step = f"applies entry {write.log_index}"
        self._fail("specified-reply", node_id, step, f"answers {write} with {text}", [*causes, write])

    def _append(self, entry: Entry) -> None:
        """Record a newly committed entry, run its commands through the specification, and notify the observers."""
        commands = commands_in(entry) if self.is_specified else []
        if commands and commands[0].command.proposed_id <= self.states[-1].chat.last_id:
            # New ids would then count up from the last one, and could overflow into the bits of the group number.
            self._journal.fail("stamp-order", f"the stamp of entry {entry.index} is not above all earlier ids")

        proposed_s = self._proposed_s[entry.index, entry.term] if commands else 0.0
        writes = self.append(commands, proposed_s)
        self.entries.append(entry)
        self._specified_replies[entry.index] = writes
        for write in writes:
            if isinstance(write.command, chat.SendFiles) and write.is_effective:
                self.sent_files[write.reply.message_id] = files_of(self.states[-1], write.reply.message_id)
            if isinstance(write.command, chat.SendAsBot) and write.is_effective:
                subject = chat.chat_of(self.states[-1].chat, write.command.chat_id)
                self.bot_labels[write.reply.message_id] = chat.bot_of(subject, write.reply.seq)
            for observe in self.on_write:
                observe(write)

    async def check_final_states(self) -> None:
        """Compare the whole database of each running node with the specification's state at that node's index."""
        if not self.is_specified:
            return

        specified = cache(self._specified_state)
        for node_id, node in self._cluster.nodes.items():
            index, actual = await node.raft.applier.between_batches(partial(_read_state, self._cluster, node_id))
            expected = specified(index, self.last_index)
            if index < self.last_index:
                # Stored responses are known only for the end of the log, so leave them out of the comparison.
                expected = expected._replace(responses=actual.responses)
            if actual != expected:
                text, causes = self.explain(actual, expected, index, specified_state)
                self._fail("specified-state", node_id, f"ends at entry {index}", f"stores {text}", causes)

    async def check_purge(self) -> None:
        """Check that the bytes of deleted files leave the database of each running node."""
        if not self.is_specified:
            return
        for node_id in self._cluster.nodes:
            if kept := await wait_out(partial(self._unpurged_files, node_id), PURGE_TIMEOUT_S):
                self._journal.fail("kept-bytes", kept_bytes_error(node_id, kept))

    def _unpurged_files(self, node_id: int) -> set[int]:
        """Return the ids of the files that have bytes in a node's database, but none in the specification."""
        process = self._cluster.machines[node_id].process
        if process is None:
            return set()
        machine = process.state_machine
        state = self.states[min(machine.applied_index, self.last_index)]
        return files_with_bytes(machine.database.conn) - {file.file_id for file in state.files if file.chunks}

    def _specified_state(self, index: int, _last_index: int) -> LogicalState:
        """Return the database content that the specification expects after entry ``index``.

        ``_last_index`` only serves as part of the caller's cache key: the stored responses change as the log grows.
        """
        state = self.with_stored_responses(self.states[index])
        return specified_state(state._replace(chat=chat.advance_time(state.chat, 0)))  # drops expired responses


def _read_state(cluster: ChatCluster, node_id: int, machine: Any) -> tuple[int, LogicalState]:
    process = cluster.machines[node_id].process
    assert process is not None
    return machine.applied_index, implemented_state(process.state_machine)
