"""Replays the committed log through the specification, and compares every node with the result.

A simulation sees each entry as it is applied, so there is no order to search for.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Any

from harness.chat.replay.differences import contrast, shortened
from harness.chat.replay.specified_log import CommittedWrite, SpecifiedLog, commands_in, execute
from harness.simulation.cluster.machines import DATA_DIR, NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Event, Journal
from impl.raft import Core
from impl.raft.events import Effects
from impl.raft.messages import Entry
from impl.storage.recovery import read_extent
from model_checks.conformance.chat_lockstep import LogicalState, implemented_state, specified_state, to_spec
from spec import chat
from spec.chat.account_types import State


def entries_between(process: NodeProcess, first: int, last: int) -> list[Entry]:
    """Return the entries from ``first`` to ``last`` that a node's log holds, in memory or on disk."""
    raft, entries = process.node.raft, []
    log, wal = raft.driver.core.log, raft.persistence._wal
    first = max(first, log.base.index + 1)
    for extent in wal._segments.extents(first, min(last, log.evicted)):
        entries += read_extent(process.machine.disk, DATA_DIR, wal._seed, extent)
    return [*(entry for entry in entries if first <= entry.index <= min(last, log.evicted)), *log.slice(first, last)]


class CommittedLog(SpecifiedLog):
    """The entries that any node has applied. Without ``is_specified``, nodes are compared only with each other."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal, *, is_specified: bool = True) -> None:
        super().__init__()
        self.is_specified = is_specified
        self.entries: list[Entry] = []
        self.on_write: list[Callable[[CommittedWrite], None]] = []
        """Observers of each command, when the first node applies it."""
        self.requests_for: Callable[[Sequence[CommittedWrite]], Sequence[Event]] = lambda _: ()
        """Returns the clients' requests for some commands, as evidence."""
        self._cluster, self._journal = cluster, journal
        self._replies: dict[int, tuple[int, Any]] = {}  # by index: the first node to apply it, and its reply
        self._specified_replies: dict[int, Any] = {}
        self._proposed_s: dict[tuple[int, int], float] = {}  # by index and term
        self._positions: dict[NodeProcess, tuple[int, int]] = {}  # the last index, and the snapshots restored by then
        cluster.on_start.append(self._observe)

    def _fail(self, name: str, node_id: int, step: str, detail: str, writes: Sequence[CommittedWrite]) -> None:
        last = Event(self._cluster.clock.now, "node", f"node {node_id} {step}", (node_id,))
        self._journal.fail(name, f"node {node_id} {detail}", (*self.requests_for(writes), last))

    def _observe(self, process: NodeProcess) -> None:
        raft = process.node.raft
        raft.on_applied.append(partial(self._check_applied, process))
        raft.driver.on_step.append(self._note_proposals)
        self._positions[process] = (applied := raft.machine.applied_index), 0
        if applied > self.last_index:  # a shutdown can interrupt a batch after it was applied, and commits it
            for entry in entries_between(process, self.last_index + 1, applied):
                self._append(entry)

    def _note_proposals(self, _core: Core, _event: object, effects: Effects) -> None:
        for accepted in effects.accepted:
            self._proposed_s[accepted.index, accepted.term] = self._cluster.clock.now

    def _check_applied(self, process: NodeProcess, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        if process.has_ended or self._journal.failure:
            return
        last, restored_before = self._positions[process]
        restored = process.node.raft.applier.statistics().restored
        if restored > restored_before and process.node.raft.applier.statistics().rebuilds:
            last = 0  # a rebuilt state may be earlier than the one that it replaces
        for entry, reply in zip(entries, replies, strict=True):
            fail, applies = partial(self._fail_at, process.node_id, entry.index), f"applies entry {entry.index}"
            if not last < entry.index <= (self.last_index if restored > restored_before else last) + 1:
                fail("apply-order", f"{applies} after entry {last}, but must apply each entry once and in order")
                return
            last, restored_before = entry.index, restored
            if entry.index > self.last_index:
                self._append(entry)
            first, first_reply = self._replies.setdefault(entry.index, (process.node_id, reply))
            if entry != self.entries[entry.index - 1]:
                fail("state-machine-safety", f"{applies}, but node {first} applied another at that index")
            elif reply != first_reply:
                detail = f"{applies} with the reply {shortened(reply)}, but node {first} with {shortened(first_reply)}"
                fail("equal-replies", detail)
            elif writes := self._specified_replies.pop(entry.index, None):
                replies_of_batch = map(to_spec, reply if type(reply) is tuple else (reply,))
                for write, found in zip(writes, replies_of_batch, strict=True):
                    if type(found) is not type(write.reply) or found != write.reply:
                        self._fail_reply(process.node_id, write, found)
        self._positions[process] = last, restored

    def _fail_at(self, node_id: int, index: int, name: str, detail: str) -> None:
        self._fail(name, node_id, f"applies entry {index}", detail, self.writes_at(index)[:2])

    def _fail_reply(self, node_id: int, write: CommittedWrite, found: Any) -> None:
        def answer(state: State) -> Any:
            return execute(state, write.session_id, write.command, write.step_limit, write.rules_version)[1]

        def scope(one: CommittedWrite) -> list[Any]:
            return [getattr(one.command, name, None) for name in ("txn_id", "chat_id", "actor", "username")]

        txn_id, chat_id, *_ = scope(write)
        if causes := [one for one in self.writes[: write.position] if txn_id and scope(one) == scope(write)][:1]:
            text = f"{contrast(found, write.reply)[0]}, because entry {causes[0].log_index} has the same transaction id"
        else:
            text, causes = self.explain(found, write.reply, write.log_index - 1, answer, chat_id)
        step = f"applies entry {write.log_index}"
        self._fail("specified-reply", node_id, step, f"answers {write} with {text}", [*causes, write])

    def _append(self, entry: Entry) -> None:
        commands = commands_in(entry) if self.is_specified else []
        if commands and commands[0].command.proposed_id <= self.states[-1].chat.last_id:
            # Its ids could carry into the group bits.
            self._journal.fail("stamp-order", f"the stamp of entry {entry.index} is not above all earlier ids")

        writes = self.append(commands, self._proposed_s[entry.index, entry.term] if commands else 0.0)
        self.entries.append(entry)
        self._specified_replies[entry.index] = writes
        for write in writes:
            for observe in self.on_write:
                observe(write)

    async def check_final_states(self) -> None:
        """Compare the whole database of each running node with the specification's state at that node's index."""
        specified = cache(self._specified_state)
        for node_id, node in self._cluster.nodes.items() if self.is_specified else ():
            index, found = await node.raft.applier.between_batches(partial(_read_state, self._cluster, node_id))
            wanted = specified(index, self.last_index)
            if index < self.last_index:  # the responses that were stored by then are not known
                wanted = wanted._replace(responses=found.responses)
            if found != wanted:
                text, causes = self.explain(found, wanted, index, specified_state)
                self._fail("specified-state", node_id, f"ends at entry {index}", f"stores {text}", causes)

    def _specified_state(self, index: int, _last_index: int) -> LogicalState:
        """``_last_index`` is part of the cache key: the stored responses change if the log grows between two nodes."""
        state = self.with_stored_responses(self.states[index])
        return specified_state(state._replace(chat=chat.advance_time(state.chat, 0)))  # drops expired responses


def _read_state(cluster: SimulatedCluster, node_id: int, machine: Any) -> tuple[int, LogicalState]:
    process = cluster.machines[node_id].process
    assert process is not None
    return machine.applied_index, implemented_state(process.state_machine)
