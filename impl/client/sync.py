"""The blocking client.

It runs the methods of ``Client`` on the calling thread, without an event loop (see
``telegraft.impl.client.scheduling``). So Ctrl-C, callbacks, signal handlers and the interpreter's exit work as they do
with any blocking function.
"""

import ssl
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping, Sequence
from copy import copy
from functools import partial, update_wrapper
from typing import Any, Concatenate, Self, Unpack

import httpx2

from telegraft.impl.chat.commands import Event
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import ClientClosed
from telegraft.impl.client.forks import ProcessLocal
from telegraft.impl.client.http.blocking_exchange import BlockingHttp
from telegraft.impl.client.http.exchange import Http
from telegraft.impl.client.options import ClientOptions
from telegraft.impl.client.retry_loop import ClientStatistics
from telegraft.impl.client.scheduling import BlockingScheduler, run_blocking
from telegraft.impl.client.subscriptions import Events, Link
lazy from telegraft.impl.client.http.transport_thread import TransportThread


class _BlockingClient(Client):
    """A ``Client`` whose coroutines never suspend."""

    _scheduler = BlockingScheduler()

    @staticmethod
    def _http_factory(transport: httpx2.AsyncBaseTransport | None, tls: ssl.SSLContext | None) -> Callable[[], Http]:
        return partial(BlockingHttp, tls) if transport is None else partial(TransportThread, transport)


class _BlockingIterator[T](Iterator[T]):
    """Wraps an async iterator of a ``_BlockingClient``. Threads that share it take turns."""

    def __init__(self, items: AsyncIterator[T]) -> None:
        self._items = items
        self._lock = ProcessLocal(threading.RLock)

    def __next__(self) -> T:
        try:
            with self._lock.get():
                return run_blocking(self._next())
        except StopAsyncIteration:
            raise StopIteration from None

    async def _next(self) -> T:
        return await anext(self._items)


class SyncEvents(_BlockingIterator[Event]):
    """The blocking form of ``Events``: an iterator and context manager. It can be continued after any exception."""

    def __init__(self, events: Events) -> None:
        super().__init__(events)
        self._events = events
        # A loop that is left with ``break`` releases its connection.
        finalizer = weakref.finalize(self, lambda: run_blocking(events.end()))
        finalizer.atexit = False
        run_blocking(events.__aenter__())

    @property
    def position(self) -> int | None:
        """The id of the last message that was returned, or after which the stream began. Pass it as ``since``."""
        return self._events.position

    @property
    def epoch(self) -> int | None:
        """A number that changes whenever the cluster is restored (0 if it never was); None until connected."""
        return self._events.epoch

    @property
    def link(self) -> Link:
        """The connection state when the last event was read."""
        return self._events.link

    def begin(self) -> int:
        """Return ``position``, or raise the error that kept the subscription from beginning."""
        try:
            with self._lock.get():
                return run_blocking(self._events.begin())
        except StopAsyncIteration:
            raise ClientClosed("this subscription was closed: call events() again") from None

    def close(self) -> None:
        """End the iteration. Any thread, callback or signal handler may call this."""
        run_blocking(self._events.end())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()


def _blocking[**P, T](
    operation: Callable[Concatenate[Client, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[SyncClient, P], T]:
    """Wrap an async method of ``Client`` as a blocking method with the same signature."""

    def call(self: SyncClient, /, *arguments: P.args, **options: P.kwargs) -> T:
        return run_blocking(operation(self._client, *arguments, **options))

    update_wrapper(call, operation)
    return call


def _iterating[**P, T](
    operation: Callable[Concatenate[Client, P], AsyncIterator[T]],
) -> Callable[Concatenate[SyncClient, P], Iterator[T]]:
    """Wrap a method of ``Client`` that returns an async iterator."""

    def call(self: SyncClient, /, *arguments: P.args, **options: P.kwargs) -> Iterator[T]:
        return _BlockingIterator(operation(self._client, *arguments, **options))

    update_wrapper(call, operation)
    return call


class SyncClient:
    """A blocking, thread-safe ``Client``. Use it in a ``with`` statement, or call ``close``.

    A forked child can keep using it, and gets its own connections and transaction ids.
    """

    def __init__(self, nodes: Sequence[str] | Mapping[int, str], **options: Unpack[ClientOptions]) -> None:
        """Create a client. The arguments are those of ``Client``."""
        self._client: Client = _BlockingClient(nodes, **options)

    def _wrap(self, client: Client) -> SyncClient:
        other = copy(self)
        other._client = client
        return other

    def as_user(self, user_id: int) -> SyncClient:
        """Return a client for another user that shares these connections. Closing either closes both."""
        return self._wrap(self._client.as_user(user_id))

    def in_session(self, token: str, user_id: int | None = None) -> SyncClient:
        """Return a client for this token's session that shares these connections. Closing either closes both."""
        return self._wrap(self._client.in_session(token, user_id))

    def log_in(self, username: str, password: str, *, label: str = "") -> SyncClient:
        """Open a session and return a client for it; see ``Client.log_in``."""
        return self._wrap(run_blocking(self._client.log_in(username, password, label=label)))

    @property
    def user_id(self) -> int | None:
        """The user for whom the client acts."""
        return self._client.user_id

    @property
    def token(self) -> str:
        """The token of the session in which the client acts; empty without a session."""
        return self._client.token

    def statistics(self) -> ClientStatistics:
        """Return the number of calls by outcome."""
        return self._client.statistics()

    def events(
        self,
        since: int | None = None,
        *,
        chat_id: int = 0,
        people: Callable[[ChatPresence], object] | None = None,
        link: Callable[[Link], object] | None = None,
        invitations: Callable[[], object] | None = None,
    ) -> SyncEvents:
        """Subscribe to the messages of the user's chats, or of one chat; see ``Client.events``. The subscription has
        begun when this returns. Callbacks run on the thread that iterates."""
        events = self._client.events(since, chat_id=chat_id, people=people, link=link, invitations=invitations)
        return SyncEvents(events)

    def close(self) -> None:
        """Close the connections, which ends the calls and subscriptions of other threads. Idempotent."""
        run_blocking(self._client.aclose())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    create_user = _blocking(Client.create_user)
    register = _blocking(Client.register)
    log_out = _blocking(Client.log_out)
    make_token = _blocking(Client.make_token)
    make_webhook = _blocking(Client.make_webhook)
    sessions = _blocking(Client.sessions)
    end_session = _blocking(Client.end_session)
    end_other_sessions = _blocking(Client.end_other_sessions)
    set_password = _blocking(Client.set_password)
    close_account = _blocking(Client.close_account)
    close_account_of = _blocking(Client.close_account_of)
    reset_password = _blocking(Client.reset_password)
    issue_reset_code = _blocking(Client.issue_reset_code)
    redeem_reset_code = _blocking(Client.redeem_reset_code)
    administrators = _blocking(Client.administrators)
    set_administrator = _blocking(Client.set_administrator)
    claim_administration = _blocking(Client.claim_administration)
    set_registration = _blocking(Client.set_registration)
    is_registration_open = _blocking(Client.is_registration_open)
    create_join_link = _blocking(Client.create_join_link)
    join_links = _blocking(Client.join_links)
    revoke_join_link = _blocking(Client.revoke_join_link)
    join_offer = _blocking(Client.join_offer)
    forget_messages = _blocking(Client.forget_messages)
    delete_chat = _blocking(Client.delete_chat)
    create_chat = _blocking(Client.create_chat)
    make_private = _blocking(Client.make_private)
    open_direct = _blocking(Client.open_direct)
    rename = _blocking(Client.rename)
    set_topic = _blocking(Client.set_topic)
    invite = _blocking(Client.invite)
    uninvite = _blocking(Client.uninvite)
    decline = _blocking(Client.decline)
    invitations = _blocking(Client.invitations)
    ban = _blocking(Client.ban)
    unban = _blocking(Client.unban)
    bans = _blocking(Client.bans)
    invited = _blocking(Client.invited)
    remove = _blocking(Client.remove)
    give_role = _blocking(Client.give_role)
    join = _blocking(Client.join)
    leave = _blocking(Client.leave)
    send = _blocking(Client.send)
    reply = _blocking(Client.reply)
    download = _iterating(Client.download)
    save_file = _blocking(Client.save_file)
    file_usage = _blocking(Client.file_usage)
    remove_files = _blocking(Client.remove_files)
    edit = _blocking(Client.edit)
    react = _blocking(Client.react)
    delete = _blocking(Client.delete)
    send_many = _blocking(Client.send_many)
    read = _blocking(Client.read)
    timeline = _blocking(Client.timeline)
    reactions = _blocking(Client.reactions)
    export_chat = _blocking(Client.export_chat)
    export_account = _blocking(Client.export_account)
    members = _blocking(Client.members)
    chats = _blocking(Client.chats)
    own_chats = _blocking(Client.own_chats)
    chat = _blocking(Client.chat)
    roles = _blocking(Client.roles)
    mark_read = _blocking(Client.mark_read)
    set_muted = _blocking(Client.set_muted)
    set_notifications = _blocking(Client.set_notifications)
    push_server_key = _blocking(Client.push_server_key)
    subscribe_push = _blocking(Client.subscribe_push)
    unsubscribe_push = _blocking(Client.unsubscribe_push)
    say_typing = _blocking(Client.say_typing)
    search = _blocking(Client.search)
    parse_markdown = _blocking(Client.parse_markdown)
    set_profile = _blocking(Client.set_profile)
    mentions = _blocking(Client.mentions)
    me = _blocking(Client.me)
    user = _blocking(Client.user)
    users = _blocking(Client.users)
    find_user = _blocking(Client.find_user)
    user_directory = _blocking(Client.user_directory)
    chat_directory = _blocking(Client.chat_directory)
    command = _blocking(Client.command)
    query = _blocking(Client.query)
    status = _blocking(Client.status)
    execute = _blocking(Client.execute)
    call = _blocking(Client.call)

    iter_messages = _iterating(Client.iter_messages)
    iter_timeline = _iterating(Client.iter_timeline)
    iter_reactions = _iterating(Client.iter_reactions)
    iter_mentions = _iterating(Client.iter_mentions)
    iter_search = _iterating(Client.iter_search)
    iter_chats = _iterating(Client.iter_chats)
    iter_own_chats = _iterating(Client.iter_own_chats)
    iter_chat_directory = _iterating(Client.iter_chat_directory)
    iter_user_directory = _iterating(Client.iter_user_directory)
    iter_invitations = _iterating(Client.iter_invitations)
    iter_members = _iterating(Client.iter_members)
    iter_moderators = _iterating(Client.iter_moderators)
    iter_invited = _iterating(Client.iter_invited)
    iter_bans = _iterating(Client.iter_bans)
    iter_administrators = _iterating(Client.iter_administrators)
    iter_files = _iterating(Client.iter_files)
    iter_sessions = _iterating(Client.iter_sessions)
