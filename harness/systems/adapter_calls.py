"""Calls an adapter's functions, async ones in trio and blocking ones in threads, and maps their errors to outcomes.

A thread cannot be interrupted. It keeps running after its caller is cancelled, and client libraries crash if another
thread touches its connection meanwhile. So an abandoned thread closes the connection itself.
"""

import math
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import deepcopy
from functools import partial
from inspect import isawaitable, iscoroutine, iscoroutinefunction
from threading import Lock
from typing import Any

import trio

from telegraft.harness.message import one_line
from telegraft.harness.params.base import OPERATION_TIMEOUT_S
from telegraft.harness.systems.reply_limits import ReplyRefused, noting_refusals, recordable
from telegraft.harness.systems.system import Aborted, NotConnected, NotDone, Site, System, UnknownOutcome
from telegraft.harness.workloads.adapter_error import (
    ERROR_COLUMNS,
    AdapterError,
    describe_method,
    failure,
    is_interruption,
    locate,
    summarize,
    wrong_result,
)
from telegraft.harness.workloads.recorded_calls import Completion
from telegraft.harness.workloads.recorder import EndType, Value
from telegraft.harness.workloads.words import words_of
from telegraft.harness.workloads.workload import FINAL_READ, READS, Request

MAX_THREADS = 10_000
"""An abandoned thread lives as long as its library blocks. The most clients abandon this many in a few minutes."""

_LIMITER = trio.CapacityLimiter(math.inf)  # a call that waited for a thread would look like a timeout of the system

FAILOVER_SHARE = 0.4
"""The share of the operation timeout after which a quick ``connect`` or ``leader`` is given up and tried again."""

CLOSE_SHARE = 0.2
"""The share of the operation timeout for which a client waits for ``close``."""


class AdaptiveLimit:
    """The time limit of a repeated call: twice as long as the last attempt took, within the given bounds.

    A call that is normally quick is given up soon if a node is silent. One that is always slow gets the time it needs.
    """

    def __init__(self) -> None:
        self._last_s = 0.0

    @contextmanager
    def attempt(self, shortest_s: float, longest_s: float = math.inf) -> Iterator[trio.CancelScope]:
        """Limit one attempt. One that fails or is canceled can only raise the limit, since it has not finished."""
        began_s = trio.current_time()
        try:
            with trio.move_on_after(min(max(shortest_s, 2 * self._last_s), longest_s)) as scope:
                yield scope
        except BaseException:
            self._last_s = max(self._last_s, trio.current_time() - began_s)
            raise
        self._last_s = trio.current_time() - began_s


async def call_adapter(
    function: Callable[..., Any], *arguments: Any, on_abandoned: Callable[[Any], object] = lambda result: None
) -> Any:
    """Call an adapter function and return its result.

    If the caller is canceled during a blocking call, the thread later calls ``on_abandoned`` with the result, or with
    None after an error. If ``on_abandoned`` returns an awaitable, it runs in trio.

    Errors are normal under faults, and pass through. An exit or a lack of memory raises ``AdapterError``.
    """
    if _LIMITER.borrowed_tokens >= MAX_THREADS:
        raise AdapterError(
            f"{MAX_THREADS:,} calls of the adapter have not returned; set a timeout in its client library"
        )
    try:
        if iscoroutinefunction(function):
            return await function(*arguments)
        answer = await _call_in_thread(partial(function, *arguments), on_abandoned)
        return await answer if isawaitable(answer) else answer
    except BaseException as error:
        is_ordinary = isinstance(error, Exception) and not isinstance(error, MemoryError)
        if is_ordinary or isinstance(error, AdapterError) or is_interruption(error):
            raise
        raise failure(function, error) from error


async def _call_in_thread(function: Callable[[], Any], on_abandoned: Callable[[Any], object]) -> Any:
    lock = Lock()
    token = trio.lowlevel.current_trio_token()
    is_over = is_abandoned = False
    result: Any = None

    def work() -> Any:
        nonlocal is_over, result
        try:
            result = function()
            return result
        finally:
            with lock:  # exactly one of the thread and the caller cleans up
                is_over = True
                must_clean_up = is_abandoned
            if must_clean_up:
                clean_up()

    def clean_up() -> None:
        with suppress(Exception):
            if isawaitable(rest := on_abandoned(result)):
                try:
                    trio.from_thread.run(_finish, rest, trio_token=token)
                except trio.RunFinishedError:
                    if iscoroutine(rest):
                        rest.close()

    try:
        return await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=_LIMITER)
    except trio.Cancelled:
        with lock:
            is_abandoned = True
            already_finished = is_over
        if already_finished:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(clean_up, abandon_on_cancel=True, limiter=_LIMITER)
        raise


async def _finish(closing: Awaitable[object]) -> None:
    with trio.move_on_after(OPERATION_TIMEOUT_S):
        await closing


def describe_error(error: BaseException, method: object = None, columns: int = ERROR_COLUMNS) -> str:
    """Format an error as ``KeyError: 'value' (my_service.py, line 41)``. The location is omitted for ``NotDone``,
    network errors, and errors that passed through neither an adapter file nor the module of ``method``.

    The names of the harness's own errors would mean nothing to the author of a TOML file, so they are left out."""
    has_plain_message = type(error) in (NotDone, NotConnected, UnknownOutcome, ReplyRefused) and str(error)
    message = one_line(str(error), columns) if has_plain_message else summarize(error, columns)
    return message if isinstance(error, NotDone | ConnectionError | TimeoutError) else message + locate(error, method)


PAUSE_S = 0.1
"""Delay between connection attempts, since a node that is down refuses immediately."""

RECORDED_ERROR_COLUMNS = 200


class SystemClient:
    """A client of the system under test. It holds one connection at a time and fails over among the given nodes.

    A timeout before it connects means that the operation had no effect. After an error or a timeout it closes the
    connection, whose late responses could be misattributed, and moves to the next node.
    """

    def __init__(self, system: System, sites: Sequence[Site]) -> None:
        self._system = system
        self._sites = list(sites)
        self._connection: Any = None
        self._connect_limit = AdaptiveLimit()
        self.timeout_s = OPERATION_TIMEOUT_S
        """The caller's limit for an operation, from which those of ``connect`` and ``close`` are derived."""
        self.node = self._sites[0].node
        """The node that the last operation went to."""
        self.has_sent = False
        """Whether the last operation may have reached a node."""
        self.sent_s = math.inf
        self.problem = ""
        """The last error of ``connect`` during the last operation."""

    async def call(self, f: str, key: str, value: Any) -> Any:
        """Execute one operation. ``NotDone`` means that it had no effect; other errors may leave that unknown."""
        self.has_sent = False
        self.problem = ""
        while self._connection is None:
            await self._connect()
        self.has_sent = True
        self.sent_s = time.monotonic()
        connection = self._connection
        ask = self._system.ask
        close = self._system.close
        try:
            try:
                return await call_adapter(ask, connection, f, key, value, on_abandoned=lambda _: close(connection))
            finally:
                self._note_node(connection)
        except Aborted:
            raise
        except BaseException as error:
            self._sites.append(self._sites.pop(0))
            if isinstance(error, trio.Cancelled) and not iscoroutinefunction(ask):
                self._connection = None  # a thread still uses it, and will close it
            else:
                await self.aclose()
            raise

    async def _connect(self) -> None:
        """Try to connect to the first node in the list. On failure, record the error and move that node to the end."""
        site = self._sites[0]
        self.node = site.node
        connect = self._system.connect
        can_fail_over = len(self._sites) > 1
        try:
            with self._connect_limit.attempt(FAILOVER_SHARE * self.timeout_s if can_fail_over else math.inf):
                self._connection = await call_adapter(connect, site, on_abandoned=self._close_abandoned)
                if self._connection is None:
                    self.problem = f"{describe_method(connect)} returned None"
        except Exception as error:
            self.problem = describe_error(error, connect, RECORDED_ERROR_COLUMNS)
        finally:
            if self._connection is None:  # also if the whole operation has timed out
                self._sites.append(self._sites.pop(0))

        if self._connection is None:
            await trio.sleep(PAUSE_S)
        else:
            self._note_node(self._connection)

    def _note_node(self, connection: Any) -> None:
        node = getattr(connection, "node", None)
        if isinstance(node, int):  # a client library may use the name for something else
            self.node = node

    def _close_abandoned(self, connection: Any) -> object:
        return None if connection is None else self._system.close(connection)

    async def aclose(self) -> None:
        """Close the connection, ignoring errors and timeouts."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        with trio.CancelScope(shield=True), trio.move_on_after(CLOSE_SHARE * self.timeout_s), suppress(Exception):
            await call_adapter(self._system.close, connection)


class SystemCaller:
    """Executes one workload client's operations on the system under test, through the system's adapter.

    It has a connection to each node, plus one that fails over, starting at a node chosen by the client number ``lane``.
    ``reads`` names the operations that change nothing.
    """

    def __init__(self, system: System, sites: Mapping[int, Site], lane: int, reads: Collection[str] = READS) -> None:
        self._system = system
        self._reads = reads
        ids = sorted(sites)
        first = lane % len(ids)
        self._client = SystemClient(system, [sites[node] for node in ids[first:] + ids[:first]])
        self._through = {node: SystemClient(system, [site]) for node, site in sites.items()}

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        f = "read" if f == FINAL_READ else f
        client = self._client if node is None else self._through[node]
        client.timeout_s = timeout_s
        value: dict[str, Any] = {"request": request}
        outcome: EndType = "ok"
        try:
            with trio.fail_after(timeout_s) as limit, noting_refusals(self._system):
                reply = await client.call(*Request.from_record(f, deepcopy(request)))  # `ask` may fill it in
                value["reply"] = self._checked_reply(f, reply)
        except Exception as error:
            is_certain = isinstance(error, NotDone) or not client.has_sent
            outcome = "fail" if is_certain or f in self._reads else "info"  # a failed read has no effect either way
            value["error"] = "not done" if is_certain else "unknown"
            terms = words_of(self._system).terms
            timed_out = f"timed out after {timeout_s:.3g} s"
            value["method"] = "ask" if client.has_sent and not isinstance(error, NotConnected) else "connect"
            value["timed_out"] = limit.cancelled_caught if client.has_sent else not client.problem
            if isinstance(error, ReplyRefused):
                value["is_beyond_limit"] = True
            if not client.has_sent:
                value["detail"] = "no connection: " + (
                    client.problem or f"{terms.get('connect', '`connect`')} {timed_out}"
                )
            elif limit.cancelled_caught:
                value["detail"] = f"{terms.get('ask', '`ask`')} {timed_out}"
            else:
                value["detail"] = describe_error(error, self._system.ask, RECORDED_ERROR_COLUMNS)
        return Completion(outcome, value | {"node": client.node}, client.sent_s)

    def _checked_reply(self, f: str, reply: object) -> object:
        """Return what the history gets. Raises ``ReplyRefused``, or ``AdapterError`` for a mistake of the adapter."""
        try:
            reply = recordable(reply)
        except ReplyRefused:
            raise
        except Exception as error:
            raise wrong_result(self._system.ask, reply, f"only JSON values ({error})") from None

        # Bytes are recorded in base64. Built-in workloads write none, so the checker would blame the system.
        sample = next(iter(reply), None) if isinstance(reply, list | tuple | set) else reply
        has_read_bytes = isinstance(sample, bytes | bytearray | memoryview) and f in (*READS, "dequeue")
        if has_read_bytes and type(self._system).workload is System.workload:
            raise wrong_result(self._system.ask, reply, "values of the type that was written, not bytes")
        return reply

    async def aclose(self) -> None:
        """Close all connections."""
        for client in (self._client, *self._through.values()):
            await client.aclose()
