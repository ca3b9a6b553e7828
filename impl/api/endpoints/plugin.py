"""Endpoints of the state-machine plug-in: commands, queries and digests of recent commands."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Annotated, Any

from impl.api import error_mapping, schemas
from impl.api.pagination import cut
from impl.api.parameters import AnyCaller, ConsistencyParameter, HeaderTxnId, PageOfList
from impl.api.rate_limiter import RateLimiter
from impl.api.routing import operation
from impl.chat import commands
from impl.chat.service import ChatService
from impl.http import problems
from impl.http.problems import Problem
from impl.node.service import Consistency

PLUGIN_PROBLEMS = (problems.NO_STATE_MACHINE, problems.REFUSED_BY_STATE_MACHINE)


class PluginEndpoints:
    """The plug-in endpoints, bound to a chat service. ``writes`` is the per-user rate limiter."""

    def __init__(
        self, service: ChatService, *, request_timeout_s: float, make_id: Callable[[], str], writes: RateLimiter
    ) -> None:
        self._service = service
        self._writes = writes
        self._request_timeout_s = request_timeout_s
        self._make_id = make_id

    @operation("POST", "/v1/state-machine/commands", problems=(*PLUGIN_PROBLEMS, problems.TOO_MANY_WRITES))
    async def custom_command(
        self, actor: AnyCaller, txn_id: HeaderTxnId, body: schemas.NewCommand
    ) -> Annotated[bytes, schemas.StateMachineReply]:
        """Execute a command on the custom state machine, at most once per transaction id."""
        text = _text("command", body.command)
        if actor:
            self._writes.count(actor)
        return await self._reply(commands.CustomCommand(actor, txn_id or self._make_id(), text))

    @operation("POST", "/v1/state-machine/queries", problems=PLUGIN_PROBLEMS)
    async def custom_query(
        self, actor: AnyCaller, consistency: ConsistencyParameter, body: schemas.NewQuery
    ) -> Annotated[bytes, schemas.StateMachineReply]:
        """Run a read-only query on the custom state machine."""
        return await self._reply(commands.CustomQuery(actor, _text("query", body.query)), consistency)

    @operation("GET", "/v1/state-machine/digests", problems=(problems.NOT_DONE,), admin_only=True)
    async def custom_digests(self, page: PageOfList) -> schemas.StateMachineDigests | schemas.StateMachineDigestPage:
        """List digests of recent commands on this node. All nodes agree if the program is deterministic."""
        reply = await self._execute(commands.ListCustomDigests(), "stale")
        assert isinstance(reply, commands.CustomDigests)
        shown, following = cut(reply.items, page, lambda item: item.log_index)
        items = tuple(
            schemas.CommandDigest(index=item.log_index, digest=item.digest, command=item.command) for item in shown
        )
        if page is None:
            return schemas.StateMachineDigests(items=items)
        return schemas.StateMachineDigestPage(items=items, next=following)

    async def _reply(self, command: commands.Command, consistency: Consistency = "linearizable") -> bytes:
        reply = await self._execute(command, consistency)
        if isinstance(reply, commands.CustomError):
            raise Problem(problems.REFUSED_BY_STATE_MACHINE, reply.error)
        assert isinstance(reply, commands.CustomReply)
        return b'{"reply":%b}' % reply.value.encode()

    async def _execute(self, command: commands.Command, consistency: Consistency) -> commands.Reply:
        reply = await self._service.execute(command, timeout_s=self._request_timeout_s, consistency=consistency)
        return error_mapping.accepted(command, reply)


def _text(field: str, value: Any) -> str:
    """Encode a value as JSON. Raises ``Problem`` (422)."""
    try:
        return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    except ValueError:
        raise problems.invalid([(field, "it contains NaN, infinity or a number that is too long")]) from None
