"""The specification behind the protocol of a caller: a service that is right by definition, for tests of workloads."""

from random import Random
from typing import Any

import trio

from telegraft.harness.chat.oracle.commands import QUERIES
from telegraft.harness.chat.oracle.history_records import reply_record
from telegraft.harness.chat.workloads.client_calls import command_of
from telegraft.harness.workloads.recorded_calls import BATCH, Completion
from telegraft.harness.workloads.recorder import Value
from telegraft.impl.chat import commands
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts


class SpecifiedService:
    """Applies each call at one instant inside its interval; can lose replies and break the rules."""

    def __init__(self, seed: int = 0, *, lost_share: float = 0.0, forgets_answers: bool = False) -> None:
        self.state = spec.initial()
        self._rng = Random(seed)
        self._lost_share = lost_share
        self._forgets_answers = forgets_answers
        self._stamp = 1 << spec.TIME_SHIFT

    def caller_of(self, lane: int) -> SpecifiedService:
        return self

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        if f == BATCH:
            parts = [await self.call(request["f"], one, node=node, timeout_s=timeout_s) for one in request["requests"]]
            return Completion("ok", {"parts": parts})
        await trio.sleep(self._rng.uniform(0.001, 0.02))
        reply = self.carry_out(command_of(f, request))
        await trio.sleep(self._rng.uniform(0.001, 0.02))
        if f not in QUERIES and self._rng.random() < self._lost_share:
            return Completion("info", {"request": request, "error": "timeout", "detail": "the reply was lost"})
        return Completion("ok", {"request": request, "reply": reply_record(reply)})

    def carry_out(self, command: commands.Command) -> commands.Reply:
        """The specification's answer, in the types of the implementation."""
        fields = {field: getattr(command, field) for field in command.__struct_fields__}
        if "proposed_id" in fields:
            self._stamp += 1
            fields["proposed_id"] = self._stamp
        if self._forgets_answers:
            self.state = self.state._replace(responses=())
        specified = getattr(spec, type(command).__name__)(**fields)
        self.state, reply = without_accounts.apply(self.state, specified)
        made: commands.Reply = from_spec(spec.visible_reply(self.state, specified, reply))
        return made


def from_spec(value: Any) -> Any:
    """A reply of the specification, and all that is in it, as the implementation's structs of the same names."""
    if not isinstance(value, tuple):
        return value
    parts = tuple(map(from_spec, value))
    return getattr(commands, type(value).__name__)(*parts) if hasattr(value, "_fields") else parts
