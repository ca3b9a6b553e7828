"""The handle through which a program uses its node.

A method checks and serializes its arguments in the caller's task, and does the rest in the node's trio loop through
``_call``. Under asyncio, that loop has its own thread (``telegraft.impl.embedded.asyncio_bridge``).
"""

import inspect
import math
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, get_args

import trio
from msgspec import msgpack
from msgspec.structs import replace

from telegraft.impl.embedded import membership
from telegraft.impl.embedded.backup import backup_member
from telegraft.impl.embedded.machine import ResultError
from telegraft.impl.embedded.member import EmbeddedMember
from telegraft.impl.embedded.records import Call, Response
from telegraft.impl.embedded.replica import Answer, Replica
from telegraft.impl.embedded.responses import anonymous_id
from telegraft.impl.embedded.values import CODEC_ERRORS, canonical, serialize
from telegraft.impl.node import reasons
from telegraft.impl.node.service import BackupView, ClusterView, Consistency, NodeStatus, NotDone, OutcomeUnknown
from telegraft.impl.runtime.config import parse_address
from telegraft.impl.runtime.node_ids import MAX_NODE_ID
from telegraft.state_machine import Refused

MAX_REQUEST_ID_BYTES = 255


class Node:
    """A running member of the cluster, returned by ``open_node``. Any number of tasks may use it concurrently."""

    def __init__(self, node: EmbeddedMember, keep_responses: int) -> None:
        self._member = node
        self._keep_responses = keep_responses
        self._calls: dict[trio.CancelScope, None] = {}  # an ordered set, so that simulations repeat
        self._final_status: NodeStatus | None = None  # set when the node stops
        self._backing_up = trio.Lock()

    async def execute(self, command: Any, *, request_id: str | None = None, timeout_s: float = 5.0) -> Any:
        """Replicate a command, apply it at most once, and return its result. Works on any node.

        A call with the ``request_id`` of an applied command returns that command's result and applies nothing. The time
        in which the node captures a large state does not count toward ``timeout_s``.

        Raises ``NotDone`` if this call had no effect, ``OutcomeUnknown`` if it may have had one (retry with the same
        ``request_id``), ``Refused``, ``ResultError``, or ``ValueError`` for an invalid argument. The outcome of a
        cancelled call is unknown too.
        """
        if request_id is None:
            request_id = anonymous_id(self._member.config.node_id, self._member.environment.entropy)
        if not isinstance(request_id, str) or not 0 < len(request_id.encode()) <= MAX_REQUEST_ID_BYTES:
            raise ValueError(f"Invalid request_id; expected a string of 1 to {MAX_REQUEST_ID_BYTES} bytes")
        try:
            data = serialize(command)
            encoded = canonical(command)
        except CODEC_ERRORS as error:
            raise ValueError(f"Cannot serialize the command: {error}") from error
        _check_timeout(timeout_s)

        call = Call(request_id, data, 0, self._keep_responses, encoded.fingerprint)
        response = await self._call(partial(self._member.execute, call, timeout_s), has_effect=True)
        if response.status == "id-reused" and encoded.has_frozendict:  # format 12 may have stored the response
            call = replace(call, fingerprint=canonical(command, sorts_frozendicts=False).fingerprint)
            response = await self._call(partial(self._member.execute, call, timeout_s), has_effect=True)
        return _result_of_command(response, request_id)

    async def query(
        self, query: Any = None, *, consistency: Consistency = "linearizable", timeout_s: float = 5.0
    ) -> Any:
        """Answer a query from this node's state. By default it reflects every command acknowledged before the call.

        Raises ``NotDone``, ``ResultError``, or the exception of ``StateMachine.query``."""
        if consistency not in get_args(Consistency):
            raise ValueError(f"Invalid consistency {consistency!r}; expected one of {', '.join(get_args(Consistency))}")
        _check_timeout(timeout_s)
        return _result_of_query(await self._call(partial(self._member.query, query, consistency, timeout_s)))

    async def digest(self) -> tuple[int, str]:
        """Return the applied index and a hash of the state. It is equal on all correct replicas at that index."""

        def compute(replica: Replica) -> tuple[int, str]:
            return replica.applied_index, replica.open_snapshot().digest().value.hex()

        return await self._call(partial(self._member.raft.applier.between_batches, compute))

    def status(self) -> NodeStatus:
        """Return this node's role, term, leader and log indexes, without disk or network access."""
        return self._final_status or self._member.raft.status()

    # --- waiting -----------------------------------------------------------------------------------------------------

    async def wait_for(
        self, predicate: Callable[[Any], object], query: Any = None, *, timeout_s: float | None = None
    ) -> Any:
        """Return the first result of a linearizable query that satisfies ``predicate``.

        The query runs now and after changes of the state, so a state that lasts only briefly may be missed. The wait
        outlasts elections and outages. Raises ``TimeoutError``, ``NotDone`` if the node stops or is removed, or an
        exception of the query or the predicate.
        """
        if timeout_s is not None:
            _check_timeout(timeout_s)
        answer = None
        async with self._time_limit(timeout_s):
            while True:
                answer = await self._call(partial(self._member.next_answer, query, answer))
                result = _result_of_query(answer)
                if _holds(predicate, result):
                    return result

    async def wait_for_status(
        self, predicate: Callable[[NodeStatus], object], *, timeout_s: float | None = None
    ) -> NodeStatus:
        """Return the first ``status()`` that satisfies ``predicate``, such as one with another ``leader_id``.

        Raises ``TimeoutError``, ``NotDone`` if the node stops, or an exception of the predicate.
        """
        if timeout_s is not None:
            _check_timeout(timeout_s)
        status = None
        async with self._time_limit(timeout_s):
            while True:
                status = await self._call(partial(self._member.next_status, status))
                if _holds(predicate, status):
                    return status

    # --- administration ----------------------------------------------------------------------------------------------

    async def members(self, *, timeout_s: float = 5.0) -> ClusterView:
        """Return the members with their roles and health, as the leader sees them. Raises ``NotDone``."""
        _check_timeout(timeout_s)
        view = await self._call(partial(self._member.raft.cluster, timeout_s=timeout_s))
        peers = self._member.config.peers  # the log has no addresses of the initial members
        members = [replace(member, peer=member.peer or peers.get(member.node_id, "")) for member in view.members]
        return replace(view, members=tuple(members))

    async def add_member(self, node_id: int, address: str, *, learner: bool = False, timeout_s: float = 60.0) -> None:
        """Add the node that was opened with ``join=True`` at ``address``. Unless ``learner`` is set, give it a vote
        once it has caught up. For a node that is a member already, this updates its address.

        Raises ``NotDone`` if nothing has changed, or ``OutcomeUnknown``; repeating the call continues the change.
        """
        _check_change(timeout_s, node_id)
        parse_address(address)
        change = partial(membership.add_member, self._member, node_id, address, timeout_s, learner=learner)
        await self._call(change, has_effect=True)

    async def remove_member(self, node_id: int, *, timeout_s: float = 60.0) -> None:
        """Remove a node, dead or alive, if it is a member. Raises like ``add_member``."""
        _check_change(timeout_s, node_id)
        await self._call(partial(membership.remove_member, self._member, node_id, timeout_s), has_effect=True)

    async def replace_member(self, old_id: int, new_id: int, address: str, *, timeout_s: float = 60.0) -> None:
        """Replace a member, dead or alive, with the node that was opened with ``join=True`` at ``address``.

        The new member votes if the old one does, or awaits its vote in a repair. If the ids are equal, the old member
        is removed first, and the new one always gets a vote. Raises like ``add_member``.
        """
        _check_change(timeout_s, old_id, new_id)
        parse_address(address)
        change = partial(
            membership.add_member, self._member, new_id, address, timeout_s, learner=False, replaces=old_id
        )
        await self._call(change, has_effect=True)

    async def backup(self, file: str | os.PathLike[str], *, timeout_s: float = 30.0) -> BackupView:
        """Save the state, with every command acknowledged before the call, to a new file. This needs a majority.

        Raises ``NotDone`` if it makes no progress for ``timeout_s``, or ``OSError``, and then leaves no file.
        """
        _check_timeout(timeout_s)

        async def save() -> BackupView:
            async with self._backing_up:  # each holds a copy of the state in memory
                return await backup_member(self._member, Path(file), timeout_s)

        return await self._call(save)

    # --- calls -------------------------------------------------------------------------------------------------------

    async def _call[T](self, call: Callable[[], Awaitable[T]], *, has_effect: bool = False) -> T:
        """Run a call in the node's loop, and end it if the node stops."""
        await trio.lowlevel.checkpoint()
        if self._final_status is not None:
            raise has_stopped()
        with trio.CancelScope() as scope:
            self._calls[scope] = None
            try:
                return await call()
            finally:
                del self._calls[scope]
        raise stopped_during_call(has_effect=has_effect)

    def _time_limit(self, timeout_s: float | None) -> AbstractAsyncContextManager[object]:
        return _raising_timeout(math.inf if timeout_s is None else timeout_s)

    def _stop(self) -> None:
        self._final_status = self._member.raft.status()
        for scope in self._calls:
            scope.cancel()


def stopped_during_call(*, has_effect: bool) -> OutcomeUnknown | NotDone:
    if has_effect:
        return OutcomeUnknown("The node stopped while the command was in progress")
    return NotDone(reasons.STOPPED, "The node stopped during the call")


def has_stopped() -> NotDone:
    return NotDone(reasons.STOPPED, "The node has stopped; use it only inside its `async with` block")


@asynccontextmanager
async def _raising_timeout(timeout_s: float) -> AsyncIterator[None]:
    with trio.move_on_after(timeout_s) as scope:
        yield
    if scope.cancelled_caught:
        raise timed_out(timeout_s)


def timed_out(timeout_s: float | None) -> TimeoutError:
    return TimeoutError(f"The condition did not hold within {timeout_s} s")


def _holds[T](predicate: Callable[[T], object], value: T) -> bool:
    result = predicate(value)
    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result):  # it would count as true
        raise TypeError("The predicate must be a synchronous function")
    return bool(result)


def _check_timeout(timeout_s: float) -> None:
    if not 0 < timeout_s <= 86_400:
        raise ValueError(f"Invalid timeout_s {timeout_s!r}; expected more than 0 and at most 86400 seconds")


def _check_change(timeout_s: float, *node_ids: int) -> None:
    _check_timeout(timeout_s)
    for node_id in node_ids:
        if type(node_id) is not int or not 0 < node_id <= MAX_NODE_ID:
            raise ValueError(f"Invalid node id {node_id!r}; expected an integer from 1 to {MAX_NODE_ID}")


def _result_of_command(response: Response, request_id: str) -> Any:
    if response.status == "ok" and response.value:
        return msgpack.decode(response.value)
    if response.status == "id-reused":
        raise ValueError(f"request_id {request_id!r} was already used for a different command")

    message = response.value.decode(errors="replace")
    if response.status == "refused":
        raise Refused(message)
    cause = message or "it is no longer stored; see the options keep_responses and keep_response_bytes"
    raise ResultError(f"The command was applied, but its result cannot be returned: {cause}")


def _result_of_query(answer: Answer) -> Any:
    if answer.error is not None:
        raise answer.error
    return msgpack.decode(answer.data)
