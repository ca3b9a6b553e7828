"""A chat service backed by one in-memory state machine, which replies as a cluster would."""

from contextlib import closing

import msgspec

from telegraft.impl.api.tests.fake_service import STATUS
from telegraft.impl.chat.commands import (
    RULES_V11,
    BeginUpload,
    Write,
    WriteInSession,
    encode_command,
    in_session,
    stamped,
    with_step_limit,
)
from telegraft.impl.chat.search_index import SearchIndex
from telegraft.impl.chat.snowflake import TIME_SHIFT
from telegraft.impl.chat.tests.empty_machine import empty_machine
from telegraft.impl.raft.messages import Entry
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.tests.cleanup import closed_after_test


class InMemoryService:
    """Implements ``ChatService``."""

    def __init__(self):
        self.machine = empty_machine()
        self.index = closed_after_test(SearchIndex(None))
        self.now_ms = 1_000_000
        self.step_limit = DEFAULT_LIMITS.step_units
        self.file_quota_bytes = 2**31
        self.consistencies = []

    async def execute(self, command, *, timeout_s, consistency="linearizable"):
        if not isinstance(command, Write):
            self.consistencies.append(consistency)
            return self.machine.query(command)
        session_id, request = in_session(command)
        if isinstance(request, BeginUpload):
            request = msgspec.structs.replace(request, quota_bytes=self.file_quota_bytes)
            command = WriteInSession(session_id, request) if session_id else request
        payload = encode_command(
            stamped(with_step_limit(command, self.step_limit, RULES_V11), self.now_ms << TIME_SHIFT)
        )
        (reply,) = self.machine.apply([Entry(self.machine.applied_index + 1, 1, payload)])
        return reply

    async def search(self, question, *, timeout_s):
        with closing(self.machine.open_reader()) as state:
            return self.index.step(state, question)[0]

    def status(self):
        return msgspec.structs.replace(STATUS, needs_sessions=self.machine.needs_sessions)
