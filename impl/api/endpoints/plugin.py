"""Endpoints of the state-machine plug-in: commands, queries and digests of recent commands."""

import json
from typing import Annotated, Any

from telegraft.impl.api import costs, schemas
from telegraft.impl.api.endpoints.base import EndpointGroup, cut
from telegraft.impl.api.parameters import AnyCaller, ConsistencyParameter, HeaderTxnId, IndexPage
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat import commands
from telegraft.impl.http import problems
from telegraft.impl.http.problems import Problem
from telegraft.impl.node.service import Consistency

PLUGIN_PROBLEMS = (problems.NO_STATE_MACHINE, problems.REFUSED_BY_STATE_MACHINE)


class PluginEndpoints(EndpointGroup):
    @Operation("POST", "/v1/state-machine/commands", problems=PLUGIN_PROBLEMS)
    async def custom_command(
        self, actor: AnyCaller, txn_id: HeaderTxnId, body: schemas.NewCommand
    ) -> Annotated[bytes, schemas.StateMachineReply]:
        """Execute a command on the custom state machine, at most once per transaction id."""
        text = _encode_json("command", body.command)
        return await self._reply(commands.CustomCommand(actor, txn_id, text))

    @Operation("POST", "/v1/state-machine/queries", problems=PLUGIN_PROBLEMS, cost=costs.READ)
    async def custom_query(
        self, actor: AnyCaller, consistency: ConsistencyParameter, body: schemas.NewQuery
    ) -> Annotated[bytes, schemas.StateMachineReply]:
        """Run a read-only query on the custom state machine."""
        return await self._reply(commands.CustomQuery(actor, _encode_json("query", body.query)), consistency)

    @Operation("GET", "/v1/state-machine/digests", problems=(problems.NOT_DONE,), admin_only=True)
    async def custom_digests(self, page: IndexPage) -> schemas.StateMachineDigests | schemas.StateMachineDigestPage:
        """List digests of recent commands on this node. All nodes agree if the program is deterministic."""
        reply = await self._execute(commands.ListCustomDigests(), commands.CustomDigests, "stale")
        digests, cursor = cut(reply.items, page, lambda item: item.log_index)
        items = tuple(
            schemas.CommandDigest(index=item.log_index, digest=item.digest, command=item.command) for item in digests
        )
        if page is None:
            return schemas.StateMachineDigests(items=items)
        return schemas.StateMachineDigestPage(items=items, next=cursor)

    async def _reply(self, command: commands.Command, consistency: Consistency = "linearizable") -> bytes:
        reply = await self._run(command, consistency)
        if isinstance(reply, commands.CustomError):
            raise Problem(problems.REFUSED_BY_STATE_MACHINE, reply.error)
        assert isinstance(reply, commands.CustomReply)
        return b'{"reply":%b}' % reply.value.encode()


def _encode_json(field: str, value: Any) -> str:
    """Encode a value as JSON. Raises ``Problem`` (422) for NaN, infinity or an overly long number."""
    try:
        return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    except ValueError:
        raise problems.invalid([(field, "it contains NaN, infinity or a number that is too long")]) from None
