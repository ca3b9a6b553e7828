"""The client for programs without trio: the same operations as plain calls.

Theory of operation
-------------------
One thread runs trio, and the real client in it. A call passes its arguments there and waits. Clients made from each
other share the thread, which ends with the first that is closed, or with the process. Any number of threads may call.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial, update_wrapper
from types import TracebackType
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

import trio

from impl.chat.commands import Event
from impl.chat.subscriptions.presence import InChat
from impl.client.call_counters import ClientStatistics
from impl.client.client import Client
from impl.client.subscriptions import Link

P = ParamSpec("P")
T = TypeVar("T")


class _Loop:
    """Trio in a thread."""

    def __init__(self) -> None:
        started = queue.SimpleQueue[trio.lowlevel.TrioToken]()
        self._end = trio.Event()
        run = partial(trio.run, self._run, started)
        self._thread = threading.Thread(target=run, name="telegraft client", daemon=True)
        self._thread.start()
        self._token = started.get()

    async def _run(self, started: queue.SimpleQueue[trio.lowlevel.TrioToken]) -> None:
        started.put(trio.lowlevel.current_trio_token())
        await self._end.wait()

    def call(self, function: Callable[[], Awaitable[T]]) -> T:
        """Raises ``trio.RunFinishedError`` after the end."""
        return trio.from_thread.run(function, trio_token=self._token)

    def end(self) -> None:
        trio.from_thread.run_sync(self._end.set, trio_token=self._token)
        self._thread.join()


def _plain(operation: Callable[Concatenate[Client, P], Awaitable[T]]) -> Callable[Concatenate[SyncClient, P], T]:
    """An operation of ``Client`` as a plain call."""

    def call(self: SyncClient, /, *arguments: P.args, **options: P.kwargs) -> T:
        return self._loop.call(partial(operation, self._client, *arguments, **options))

    update_wrapper(call, operation)
    return call


class SyncClient:
    """A client of one cluster, acting for one user (or none). A context manager; ``close`` ends it."""

    def __init__(self, nodes: Sequence[str] | Mapping[int, str], **options: Any) -> None:
        """The arguments are those of ``Client``."""
        self._client = Client(nodes, **options)
        self._loop = _Loop()

    def _of(self, client: Client) -> SyncClient:
        other = SyncClient.__new__(SyncClient)
        other._client = client
        other._loop = self._loop
        return other

    def as_user(self, user_id: int) -> SyncClient:
        """A client for another user on the same connections; closing either closes both."""
        return self._of(self._client.as_user(user_id))

    def in_session(self, token: str, user_id: int | None = None) -> SyncClient:
        """A client for the session of this token, on the same connections; closing either closes both."""
        return self._of(self._client.in_session(token, user_id))

    def log_in(self, username: str, password: str, *, label: str = "") -> SyncClient:
        """A client for this user, in a new session; see ``Client.log_in``."""
        return self._of(self._loop.call(partial(self._client.log_in, username, password, label=label)))

    @property
    def user_id(self) -> int | None:
        """The user for whom the client acts."""
        return self._client.user_id

    @property
    def token(self) -> str:
        """The token of the session in which the client acts; empty without a session."""
        return self._client.token

    def statistics(self) -> ClientStatistics:
        """Counters of the calls, by how they ended."""
        return self._client.statistics()

    def events(
        self,
        since: int | None = None,
        *,
        chat_id: int = 0,
        people: Callable[[InChat], object] | None = None,
        link: Callable[[Link], object] | None = None,
    ) -> Iterator[Event]:
        """The messages of the user's chats, or of one, as they are posted; see ``Client.events``."""
        events = self._client.events(since, chat_id=chat_id, people=people, link=link)
        try:
            while True:
                yield self._loop.call(events.__anext__)
        finally:
            with suppress(trio.RunFinishedError):
                self._loop.call(events.aclose)

    def close(self) -> None:
        """Close the connections, and end the thread. Closing twice is harmless."""
        try:
            self._loop.call(self._client.aclose)
            self._loop.end()
        except trio.RunFinishedError:
            pass

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    create_user = _plain(Client.create_user)
    log_out = _plain(Client.log_out)
    make_token = _plain(Client.make_token)
    sessions = _plain(Client.sessions)
    end_session = _plain(Client.end_session)
    end_other_sessions = _plain(Client.end_other_sessions)
    set_password = _plain(Client.set_password)
    close_account = _plain(Client.close_account)
    close_account_of = _plain(Client.close_account_of)
    reset_password = _plain(Client.reset_password)
    set_administrator = _plain(Client.set_administrator)
    claim_administration = _plain(Client.claim_administration)
    set_registration = _plain(Client.set_registration)
    forget_messages = _plain(Client.forget_messages)
    delete_chat = _plain(Client.delete_chat)
    create_chat = _plain(Client.create_chat)
    make_private = _plain(Client.make_private)
    open_direct = _plain(Client.open_direct)
    rename = _plain(Client.rename)
    set_topic = _plain(Client.set_topic)
    invite = _plain(Client.invite)
    uninvite = _plain(Client.uninvite)
    remove = _plain(Client.remove)
    give_role = _plain(Client.give_role)
    join = _plain(Client.join)
    leave = _plain(Client.leave)
    send = _plain(Client.send)
    reply = _plain(Client.reply)
    edit = _plain(Client.edit)
    react = _plain(Client.react)
    delete = _plain(Client.delete)
    send_many = _plain(Client.send_many)
    read = _plain(Client.read)
    members = _plain(Client.members)
    chats = _plain(Client.chats)
    own_chats = _plain(Client.own_chats)
    chat = _plain(Client.chat)
    roles = _plain(Client.roles)
    mark_read = _plain(Client.mark_read)
    say_typing = _plain(Client.say_typing)
    search = _plain(Client.search)
    set_profile = _plain(Client.set_profile)
    mentions = _plain(Client.mentions)
    me = _plain(Client.me)
    user = _plain(Client.user)
    users = _plain(Client.users)
    find_user = _plain(Client.find_user)
    command = _plain(Client.command)
    query = _plain(Client.query)
    status = _plain(Client.status)
    execute = _plain(Client.execute)
    call = _plain(Client.call)
