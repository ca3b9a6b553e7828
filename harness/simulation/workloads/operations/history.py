"""Replays the log of an operated cluster on the specification, from its bootstrap or from a backup."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from harness.chat.replay.differences import contrast, shortened
from harness.chat.replay.specified_log import commands_in, execute
from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from impl.chat.snowflake import decode
from impl.raft.messages import Entry
from model_checks.conformance.chat_lockstep import implemented_state, specified_state, to_spec
from spec import chat
from spec.chat import accounts
from spec.chat.account_types import State


class History:
    """The committed commands of a cluster. Checks each reply, and that no claim secret is valid a second time."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self.states = {0: accounts.initial()}
        self.last_index = 0
        self.commands: list[Any] = []
        self._results: dict[int, tuple[Entry, list[Any]]] = {}
        self._ended_claims: set[str] = set()
        self._groups: set[int] = set()
        self._is_restored = False
        cluster.on_start.append(self._observe)

    @property
    def state(self) -> State:
        return self.states[self.last_index]

    def begin_at(self, index: int, state: State) -> None:
        """Make this the history of a cluster that is restored from a backup."""
        self.states = {index: state}
        self.last_index = index
        self._is_restored = True

    def _observe(self, process: NodeProcess) -> None:
        raft = process.node.raft
        raft.driver.on_step.append(lambda _core, _event, effects: self.extend(effects.apply))
        raft.on_applied.append(partial(self._check_applied, process))

    def extend(self, entries: Sequence[Entry]) -> None:
        """Add those of these committed entries that are new."""
        for entry in entries:
            if entry.index > self.last_index:
                self._append(entry)

    def _append(self, entry: Entry) -> None:
        before = self.states[entry.index - 1]
        state = before
        replies = []
        logged_commands = commands_in(entry)
        for logged in logged_commands:
            state, reply = execute(state, *logged)
            replies.append(reply)
            if logged.command.proposed_id <= before.chat.last_id:
                self._journal.fail("stamp-order", f"the stamp of entry {entry.index} is not above all earlier ids")

        if logged_commands and self._is_restored and not self.commands:
            # The first stamp after a restore names the epoch, and counts as an assigned id.
            last_id = max(state.chat.last_id, logged_commands[0].command.proposed_id)
            state = state._replace(chat=state.chat._replace(last_id=last_id))

        if logged_commands:
            self._check_group(entry, logged_commands[0].command.proposed_id)
        if state.chat.last_id > before.chat.last_id:
            self._check_group(entry, state.chat.last_id)

        if state.claims & self._ended_claims:
            self._journal.fail("revived-claim", f"entry {entry.index} makes a used or revoked claim secret valid again")
        self._ended_claims |= before.claims - state.claims

        self.commands += [logged.command for logged in logged_commands]
        self._results[entry.index] = (entry, replies)
        self.states[entry.index] = state
        self.last_index = entry.index

    def _check_group(self, entry: Entry, some_id: int) -> None:
        """Check that all ids of the history have the same group bits, by which those of other histories are told."""
        self._groups.add(decode(some_id).group)
        if len(self._groups) > 1:
            self._journal.fail("stamp-order", f"the ids up to entry {entry.index} are of the groups {self._groups}")

    def _check_applied(self, process: NodeProcess, entries: Sequence[Entry], replies: Sequence[Any]) -> None:
        for entry, reply in zip(entries, replies, strict=True):
            committed, expected = self._results[entry.index]
            name = f"node {process.node_id}"
            if entry != committed:
                self._journal.fail("state-machine-safety", f"{name} applies another entry {entry.index} than its peers")
            elif expected and list(map(to_spec, reply if type(reply) is tuple else [reply])) != expected:
                detail = f"{name} answers entry {entry.index} with {shortened(reply)}, not {shortened(expected)}"
                self._journal.fail("specified-reply", detail)

    async def check_states(self) -> None:
        """Compare the whole database of each running node with the specification."""
        for process in list(self._cluster.processes()):
            await process.node.raft.applier.between_batches(partial(self._check_state, process))

    def _check_state(self, process: NodeProcess, _machine: object) -> None:
        state = self.states[process.state_machine.applied_index]
        expected = specified_state(state._replace(chat=chat.advance_time(state.chat, 0)))  # drops expired responses
        actual = implemented_state(process.state_machine)
        if actual != expected:
            difference, _ = contrast(actual, expected)
            self._journal.fail("specified-state", f"node {process.node_id} stores {difference}")
