"""Replays the log of a chat node on the specification."""

from functools import partial

from telegraft.harness.chat.replay.differences import contrast
from telegraft.harness.chat.replay.specified_log import commands_in, execute
from telegraft.impl.chat.snowflake import decode
from telegraft.model_checks.conformance.chat_lockstep import implemented_state, specified_state
from telegraft.spec import chat
from telegraft.spec.chat import service


class ReplayedLog:
    """The commands in a node's log, and the states and replies by index. ``restored`` is the state of its backup."""

    def __init__(self, machine, restored=None):
        log = machine.raft.driver.core.log
        self.state = restored or service.initial()
        self.states = {log.base.index: self.state}
        self.commands = []
        self.replies = {}
        self._is_restored = restored is not None
        self._ended_claims = set()
        for entry in log.slice(log.base.index + 1, log.last_index):
            self.replies[entry.index] = [self._execute(logged, entry.index) for logged in commands_in(entry)]
            self.states[entry.index] = self.state

    def _execute(self, logged, index):
        before = self.state
        stamp = logged.command.proposed_id
        assert stamp > self.states[index - 1].chat.last_id
        state, reply = execute(before, *logged)
        if self._is_restored and not self.commands:  # this stamp names the epoch, and counts as an assigned id
            state = state._replace(chat=state.chat._replace(last_id=max(state.chat.last_id, stamp)))
        self.commands.append(logged.command)

        # The ids of other histories are recognized by their group bits.
        group = decode(self.commands[0].proposed_id).group
        assert decode(stamp).group == group
        assert state.chat.last_id == before.chat.last_id or decode(state.chat.last_id).group == group

        assert not state.claims & self._ended_claims, "a used or revoked claim secret is valid again"
        self._ended_claims |= before.claims - state.claims
        self.state = state
        return reply


async def assert_specified(cluster, restored=None):
    """Compare the whole database of each running node with the specification."""
    machines = await cluster.by_role()
    states = ReplayedLog(machines[0], restored).states

    def compare(database, _proxy):
        state = states[database.applied_index]
        expected = specified_state(state._replace(chat=chat.advance_time(state.chat, 0)))  # drops expired responses
        actual = implemented_state(database)
        assert actual == expected, contrast(actual, expected)

    for machine in machines:
        await machine.raft.applier.between_batches(partial(compare, machine.process.state_machine))
