"""The base class of the endpoint groups, and helpers for replies and pagination."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from functools import cached_property, partial

import msgspec
import structlog
import trio

from telegraft.impl.api import error_mapping, schemas
from telegraft.impl.api.auth.passwords import Passwords
from telegraft.impl.api.auth.sessions import read_locally
from telegraft.impl.api.costs import JOB_STEP, Cost
from telegraft.impl.api.preloader import Preloader
from telegraft.impl.api.quotas import Quotas, Turn
from telegraft.impl.api.rate_limiter import RateLimiter
from telegraft.impl.api.routing import operations_of
from telegraft.impl.chat.chunk_window import ChunkWindow
from telegraft.impl.chat.commands import Command, DoneInPart, ForgetTexts, Page, Reply, is_write
from telegraft.impl.chat.commands.replies import masks_stored_response
from telegraft.impl.chat.push.settings import PushSettings
from telegraft.impl.chat.service import ChatService, FileQuotas
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.http.limits import LOGIN_LIMIT_PER_ACCOUNT, LOGIN_LIMIT_PER_ADDRESS, RETRY_AFTER_S
from telegraft.impl.http.problems import TOO_MANY_WRITES, Problem
from telegraft.impl.node import reasons
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import ClusterService, Consistency, NotDone, OutcomeUnknown
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.runtime.steps import EntryPacer, join_in_steps

log = structlog.get_logger("telegraft.http")

LASTING_REASONS = frozenset({reasons.EARLIER_RELEASE, reasons.DISK_FULL})
"""The refusals that last until an operator acts, so a step does not wait for their end."""


@dataclass(frozen=True)
class Context:
    """The settings and state that all endpoints of a node share. See ``telegraft.impl.api.app.create_app``."""

    request_timeout_s: float
    quotas: Quotas
    cluster: ClusterService | None = None
    metrics: Callable[[], bytes] | None = None
    subscriptions: Dispatcher | None = None
    environment: Environment = field(default_factory=Environment)
    account_logins: RateLimiter = field(default_factory=lambda: RateLimiter(*LOGIN_LIMIT_PER_ACCOUNT))
    address_logins: RateLimiter = field(default_factory=lambda: RateLimiter(*LOGIN_LIMIT_PER_ADDRESS))
    cluster_time_ms: Callable[[], int] | None = None
    """Returns the Unix time that the nodes agree on. None means this machine's clock."""
    claim_attempts: RateLimiter = field(default_factory=lambda: RateLimiter(*LOGIN_LIMIT_PER_ACCOUNT))
    """Separate from ``account_logins``, so that unauthorized claims in flight cannot block a password change."""
    push: PushSettings | None = None
    """None while Web Push is off."""
    max_file_bytes: int = field(kw_only=True)
    file_quota_bytes: int = field(kw_only=True)
    """Reported if the service has no ``file_quotas``."""
    file_quotas: Callable[[Consistency], Awaitable[FileQuotas]] | None = None
    """Returns the leader's quota for files."""
    preloader: Preloader = field(default_factory=Preloader)
    load_metrics: Callable[[], object] = lambda: None
    """Imports what ``metrics`` needs."""

    def now_ms(self) -> int:
        """Return the cluster's Unix time."""
        clock_ms = self.cluster_time_ms or self.environment.clock_ms
        return clock_ms()

    @cached_property
    def passwords(self) -> Passwords:
        return Passwords(self.environment)

    @cached_property
    def chunk_window(self) -> ChunkWindow:
        return ChunkWindow(self.environment.limits.max_chunk_window_bytes, links=2)  # to the leader, and from it

    @cached_property
    def markdown_thread(self) -> RunBlocking:
        return self.environment.thread_pool(1)


class EndpointGroup(msgspec.Struct):
    """A group of related endpoints. Each request gets an instance."""

    _service: ChatService  # for a request with a token, it is bound to the caller's session
    _context: Context
    _turn: Turn  # which has admitted the request
    _request_timeout_s: float  # what remains after the wait for that turn

    def __init_subclass__(cls) -> None:
        for operation in operations_of(cls):
            operation.group = cls

    def _step(self, cost: Cost, units: int = 0, timeout_s: float = 0.0) -> Turn:
        """Return a context manager that admits one step of a long request under the client's quota.

        The request must have released its own ``Turn``. The arguments are those of ``Quotas.turn``.
        """
        return self._context.quotas.turn(self._turn.client, cost, units, timeout_s, self._turn.has_ended)

    async def _run(self, command: Command, consistency: Consistency = "linearizable") -> Reply:
        """Execute a command and return its reply. Raises ``Problem`` for a rejection."""
        reply = await self._service.execute(command, timeout_s=self._request_timeout_s, consistency=consistency)
        if type(reply) is DoneInPart:
            reply = await self._finish(command, reply)
        return error_mapping.accepted(command, reply)

    async def _done(self, command: Command) -> schemas.Done:
        """Execute a command whose reply carries no information. Raises ``Problem`` for a rejection."""
        await self._run(command)
        return schemas.Done()

    async def _execute[Expected](
        self, command: Command, expected: type[Expected], consistency: Consistency = "linearizable"
    ) -> Expected:
        """Execute a command whose reply must have the expected type. Raises ``Problem`` for a rejection."""
        reply = await self._service.execute(command, timeout_s=self._request_timeout_s, consistency=consistency)
        if isinstance(reply, expected):
            return reply
        if type(reply) is DoneInPart:
            reply = await self._finish(command, reply)
        return expect(command, reply, expected)

    async def _execute_step[Expected](
        self,
        command: Command,
        expected: type[Expected],
        admit: Callable[[], AbstractAsyncContextManager[object]],
        retries: int,
    ) -> Expected:
        """Execute one command of a long request, which must be safe to repeat, and try again after a passing failure.

        A query reads this node's state, so the request must have begun with an ordinary read
        (``telegraft.spec.chat.files``). ``admit`` returns the ``Turn`` of each attempt. Raises
        ``error_mapping.ApiError``.
        """
        execute = self._service.execute if is_write(command) else partial(read_locally, self._service)
        unknown: str | None = None  # a later failure must not hide that an attempt may have taken effect
        while True:
            try:
                async with admit():
                    reply = await execute(command, timeout_s=self._context.request_timeout_s)
                break
            except (Problem, NotDone, OutcomeUnknown) as error:
                if isinstance(error, OutcomeUnknown):
                    unknown = error.detail
                pause_s = _retry_pause_s(error)
                if pause_s is None or not retries or self._turn.has_ended():
                    if unknown is not None:
                        raise OutcomeUnknown(unknown) from None
                    raise
            retries -= 1
            await trio.sleep(pause_s)

        if unknown is not None and masks_stored_response(reply):
            raise OutcomeUnknown(unknown)
        return expect(command, reply, expected)

    async def _finish(self, command: Command, reply: Reply) -> Reply:
        """Repeat a command for as long as its reply is ``DoneInPart``, and return the final reply.

        Raises ``OutcomeUnknown`` if the work stops partway.
        """
        pacer = EntryPacer()
        entry_s = self._request_timeout_s  # an upper bound for the first step
        try:
            while isinstance(reply, DoneInPart):
                await pacer.pause(entry_s)
                # Stop if the client has disconnected. Finishing could end the session that its retry needs.
                if self._turn.has_ended():
                    raise NotDone(reasons.OVERLOADED, "the client closed the connection")
                if isinstance(command, ForgetTexts):
                    command = msgspec.structs.replace(command, after=reply.next)
                self._turn.release()  # each further step is admitted separately
                async with self._step(JOB_STEP, timeout_s=self._context.request_timeout_s):
                    proposed_s = current_time()
                    reply = await self._service.execute(command, timeout_s=self._context.request_timeout_s)
                    entry_s = current_time() - proposed_s
        except (NotDone, Problem) as error:
            raise OutcomeUnknown(f"a part of the work is done; repeat the request to finish it ({error})") from error
        return reply

    async def _encode_list[Item](
        self, empty: schemas.Body, items: Sequence[Item], encode: Callable[[Item], bytes]
    ) -> bytes:
        """Encode a response with a long list as JSON, and let other tasks run between batches of items.

        ``empty`` is the response with its only list left empty. The encoded ``items`` are spliced into that list.
        """
        batch = self._context.environment.limits.encode_batch
        before, after = empty.model_dump_json().encode().split(b"[]")
        return await join_in_steps(before + b"[", map(encode, items), b"]" + after, batch)


def _retry_pause_s(error: error_mapping.ApiError) -> float | None:
    """Return when to repeat a step that failed with this error, or None if that is of no use."""
    if isinstance(error, Problem):  # unlike a write, a read has already waited for its rate limit
        return float(error.headers["Retry-After"]) if error.kind is TOO_MANY_WRITES else None
    if isinstance(error, NotDone) and error.reason in LASTING_REASONS:
        return None
    return RETRY_AFTER_S


class UnexpectedReply(Exception):
    """The chat service returned the wrong type of reply. This is a bug and results in a 500."""


def expect[Expected](command: Command, reply: Reply, expected: type[Expected]) -> Expected:
    """Return the reply if it has the expected type. Raises ``Problem`` for a rejection."""
    if isinstance(reply, expected):
        return reply
    other = error_mapping.accepted(command, reply)
    raise UnexpectedReply(f"the chat service returned {type(other).__name__} instead of {expected.__name__}")


def one_more(page: Page | None) -> Page | None:
    """Return the page request with its limit raised by one, so that the reply shows whether another page follows."""
    return None if page is None else Page(page.after, page.limit + 1)


def cut[Item](
    items: Sequence[Item], page: Page | None, id_of: Callable[[Item], int]
) -> tuple[Sequence[Item], int | None]:
    """Select the requested page from ``items``, which must be sorted by id; all of them if ``page`` is None. Return the
    selected items and the ``after`` cursor for the next page (None on the last page)."""
    if page is None:
        return items, None
    remaining = [item for item in items if id_of(item) > page.after]
    if len(remaining) <= page.limit:
        return remaining, None
    selected = remaining[: page.limit]
    return selected, id_of(selected[-1])
