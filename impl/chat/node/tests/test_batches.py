"""The writes of one request share an entry if they can, and each gets its own outcome, in order."""

import pytest

from telegraft.impl.chat.commands import Decline
from telegraft.impl.chat.node.node import MAX_ENTRY_BYTES
from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import Action, AlarmKind
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.replayed_log import ReplayedLog
from telegraft.model_checks.conformance.chat_lockstep import to_spec

pytestmark = pytest.mark.long


async def test_batch_is_split_only_if_it_has_a_command_that_is_newer_than_batches(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        for newer, entries in (([], 1), ([Decline(chat.user, chat.chat, "d")], 4)):
            before = chat.leader.status().last_index
            batch = [chat.new_message(), *newer, chat.new_message(), chat.new_message()]
            outcomes = await chat.leader.execute_many(batch, timeout_s=2.0)

            logged = [*ReplayedLog(chat.cluster.machines[1]).replies.values()][before:]
            assert len(logged) == entries
            assert [*map(to_spec, outcomes)] == [reply for replies in logged for reply in replies]


async def test_each_write_of_a_refused_batch_gets_the_reason(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:

        async def refusals(*batch):
            return [refusal.reason for refusal in await chat.leader.execute_many(batch, timeout_s=2.0)]

        huge = chat.new_message("." * (MAX_ENTRY_BYTES // 2))
        assert await refusals(huge, huge) == [reasons.TOO_LARGE] * 2
        chat.leader.raft.alarms.activate(AlarmKind("broken", Action.FIX, "Check it", stops_service=True), "")
        assert await refusals(chat.new_message(), Decline(chat.user, chat.chat, "d")) == ["broken"] * 2
