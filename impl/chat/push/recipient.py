"""Finds and sends the notifications of one push subscription.

An event only *marks* its chat. After ``GRACE_S``, in which an open page can mark the message as read, the chat's
summary says whether it has a notification. If so, the chat is *ready*. Each step pushes to the ready chat with the
oldest notification, after it has read the summary again. A recipient that is new, or whose subscriber has missed
events, *scans* the summaries of all its user's chats. So no work depends on the length of a backlog.

For a chat that the user is invited to, the invitation stands in for the summary. Such a chat sends the user no events,
so a change of the invitations causes a scan too.

The subscription's *position* tells the next leader that no message up to that id needs a push. It stays below the
messages of all marked and ready chats. Until it catches up, what was pushed beyond it is remembered by chat.
"""

import math
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Activity, Invitation, OwnChat, Page, PushSubscription, User
from telegraft.impl.chat.push.client import TTL_S, PushClient
from telegraft.impl.chat.push.payload import Notification
from telegraft.impl.chat.push.responses import MAX_ATTEMPTS, Response
from telegraft.impl.chat.push.state import PushState
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.subscriptions.subscriber import Ended
from telegraft.impl.runtime.event_loop import current_time

GRACE_S: Final = 3.0

MIN_DEFERRAL_S: Final = 0.1
"""A shorter rest of the grace period is not worth another query."""

SCAN_PAGE: Final = 20
"""The chats in one query of a scan."""


class _Mark(NamedTuple):
    message_id: int  # the chat's oldest message that may need a push
    due_at: float


class Recipient:
    """One subscription's pending work. Its owner calls ``step`` at ``due_at``, and finally ``close``."""

    def __init__(
        self,
        subscription: PushSubscription,
        dispatcher: Dispatcher,
        state: PushState,
        client: PushClient,
        on_work: Callable[[Recipient], None],
    ) -> None:
        self.subscription = subscription
        self.is_closed = False
        self._dispatcher = dispatcher
        self._state = state
        self._client = client
        self._on_work = on_work
        self._user_id = subscription.user_id
        self._session_id = subscription.session_id

        self._scan_at = current_time()  # infinite while no event was missed
        self._marks: dict[int, _Mark] = {}
        self._ready: dict[int, int] = {}  # chat id -> the id of its notification
        self._pushed: dict[int, int] = {}  # the same, for those that were sent or abandoned
        self._position = subscription.position

        self._failures = 0
        self._paused_until = -math.inf
        self._too_large_id = 0  # the message that needs the minimal payload

        self._subscriber = dispatcher.subscribe(
            self._user_id, session_id=self._session_id, position=0, wants_invitations=True, is_client=False
        )
        self._subscriber.wake = self._mark_chats
        self._subscriber.query = lambda query, session_id, _: state.query(query, session_id)

    @property
    def due_at(self) -> float:
        """The time of the next step; infinite without work. New events never make a finite time earlier."""
        if self.is_closed:
            return math.inf
        times = [self._scan_at, *(mark.due_at for mark in self._marks.values())]
        if self._ready:
            times.append(current_time())
        return max(min(times), self._paused_until)

    def serves(self, subscription: PushSubscription) -> bool:
        """Return whether a stored subscription is still this one. Only a replacement moves its position ahead."""
        is_same_browser = subscription == msgspec.structs.replace(self.subscription, position=subscription.position)
        return is_same_browser and subscription.position <= self._position

    def close(self) -> None:
        self.is_closed = True
        self._subscriber.end_reason = "unsubscribed"  # ends a scan in progress
        self._subscriber.close()

    def start_over(self, pause_s: float) -> None:
        """Recover from a step that has raised an exception, and may have lost a mark."""
        self._paused_until = current_time() + pause_s
        self._scan_at = self._paused_until

    async def step(self) -> None:
        """Do the work that is due, with at most one request. Raises ``Ended`` and ``NotDone``."""
        if self._scan_at <= current_time():
            await self._scan()

        now = current_time()
        for chat_id in [chat_id for chat_id, mark in self._marks.items() if mark.due_at <= now]:
            await self._examine(chat_id)

        if self._ready:
            await self._push(min(self._ready, key=self._ready.__getitem__))
        self._advance_position()

    # --- finding notifications ---------------------------------------------------------------------------------------

    def _mark_chats(self) -> None:
        due_at = current_time() + GRACE_S
        for event in self._subscriber.skim():
            if event.chat_id not in self._marks:
                self._marks[event.chat_id] = _Mark(event.message_id, due_at)
        if not self._subscriber.is_live or self._subscriber.has_invitation_news:
            self._scan_at = min(self._scan_at, due_at)
        self._on_work(self)

    def _defer(self, chat_id: int, notification: Activity) -> None:
        """Mark a chat for the end of its notification's grace period, unless it is due earlier."""
        mark = _Mark(notification.message_id, current_time() + self._grace_left_s(notification))
        earlier = self._marks.get(chat_id, mark)
        self._marks[chat_id] = _Mark(min(mark.message_id, earlier.message_id), min(mark.due_at, earlier.due_at))

    async def _scan(self) -> None:
        if self._subscriber.is_live:  # no event would move its position past an invitation
            self._dispatcher.stop_queuing(self._subscriber)

        # Follow the chats first, so that each message is either in a summary or an event.
        await self._subscriber.skip_to_now()
        self._subscriber.has_invitation_news = False
        self._scan_at = math.inf

        await self._scan_pages(self._own_chats)
        await self._scan_pages(self._invitations)

    async def _scan_pages(self, read: Callable[[Page], Awaitable[Sequence[OwnChat | Invitation]]]) -> None:
        after = 0
        while True:
            chats = await read(Page(after, SCAN_PAGE))
            for chat in chats:
                if notification := self._unsent(chat):
                    self._defer(chat.chat_id, notification)
            if len(chats) < SCAN_PAGE:
                return
            after = chats[-1].chat_id

    async def _own_chats(self, page: Page) -> Sequence[OwnChat]:
        query = commands.ListOwnChats(self._user_id, page)
        reply = await self._state.read(query, self._session_id, commands.OwnChats)
        assert reply is not None
        return reply.items

    async def _invitations(self, page: Page) -> Sequence[Invitation]:
        query = commands.ListInvitations(self._user_id, page)
        reply = await self._state.read(query, self._session_id, commands.Invitations)
        assert reply is not None
        return reply.items

    async def _examine(self, chat_id: int) -> None:
        del self._marks[chat_id]  # before the query, so that an event during it marks the chat again
        chat = await self._summary(chat_id)
        if chat is None or (notification := self._unsent(chat)) is None:
            return

        # An earlier message may have marked the chat. Only a sole notification waits, or a busy chat would never push.
        is_sole = isinstance(chat, Invitation) or chat.notifications == 1
        if is_sole and self._grace_left_s(notification) >= MIN_DEFERRAL_S:
            self._defer(chat_id, notification)
        else:
            self._ready.setdefault(chat_id, notification.message_id)

    async def _summary(self, chat_id: int) -> OwnChat | Invitation | None:
        chat = await self._state.read(commands.FindOwnChat(self._user_id, chat_id), self._session_id, OwnChat)
        if chat is not None:
            return chat
        invitations = await self._invitations(Page(chat_id - 1, 1))
        return next((invitation for invitation in invitations if invitation.chat_id == chat_id), None)

    def _unsent(self, chat: OwnChat | Invitation) -> Activity | None:
        """Return the chat's newest notification if it needs a push."""
        notification = chat.last_notification if isinstance(chat, OwnChat) else chat.notification
        if notification is None or notification.message_id <= self._pushed.get(chat.chat_id, self._position):
            return None
        return notification if self._age_s(notification) < TTL_S else None

    def _age_s(self, notification: Activity) -> float:
        return self._client.now_s() - notification.sent_at.timestamp()

    def _grace_left_s(self, notification: Activity) -> float:
        # A message that a wrong clock has dated far ahead must not wait for that date.
        return max(GRACE_S - abs(self._age_s(notification)), 0.0)

    # --- sending them ------------------------------------------------------------------------------------------------

    async def _push(self, chat_id: int) -> None:
        # This read also makes the following ones current.
        stored = await self._state.subscriptions(Page(self._session_id - 1, 1))
        if not any(map(self.serves, stored)):
            raise Ended("unsubscribed")

        notification = await self._read_notification(chat_id)
        if notification is None:
            del self._ready[chat_id]
            self._failures = 0
            return

        message_id = notification.activity.message_id
        is_minimal = message_id == self._too_large_id
        response = await self._client.push(self.subscription, notification, is_minimal=is_minimal)
        if response.is_gone:
            await self._state.drop(self.subscription)
            self._client.statistics.dropped += 1
            raise Ended("gone")

        if response.is_too_large and not is_minimal:
            self._too_large_id = message_id
            return
        if response.is_transient:
            self._failures += 1
            self._paused_until = current_time() + response.pause_s(self._failures, self._client.now_s())
            if self._failures < MAX_ATTEMPTS:
                return
        self._finish(chat_id, message_id, response)

    async def _read_notification(self, chat_id: int) -> Notification | None:
        chat = await self._summary(chat_id)
        if chat is None or (newest := self._unsent(chat)) is None:
            return None
        if isinstance(chat, Invitation):
            return Notification(self._user_id, chat, newest, await self._user(chat.invited_by))

        around = commands.ReadAround(self._user_id, chat_id, newest.seq, 1)  # with the text of its last edit
        messages = await self._state.read(around, self._session_id, commands.Messages)
        if messages is None:
            return None
        (message,) = messages.items
        if not message.remark and not message.files:  # deleted between the two queries
            return None
        return Notification(self._user_id, chat, newest, await self._user(message.author), message)

    async def _user(self, user_id: int) -> User | None:
        lookup = commands.LookUpUsers(self._user_id, (user_id,))
        users = await self._state.read(lookup, self._session_id, commands.Users)
        assert users is not None
        return next(iter(users.items), None)

    def _finish(self, chat_id: int, message_id: int, response: Response) -> None:
        if not response.is_accepted:
            self._client.statistics.abandoned += 1
        del self._ready[chat_id]
        self._pushed[chat_id] = message_id
        self._failures = 0

    def _advance_position(self) -> None:
        if not self._pushed or self._scan_at < math.inf:
            return

        first_unseen = self._subscriber.position + 1
        first_open = min([first_unseen, *self._ready.values(), *(mark.message_id for mark in self._marks.values())])
        position = min(max(self._pushed.values()), first_open - 1)
        if position > self._position:
            self._position = position
            self._pushed = {chat_id: pushed for chat_id, pushed in self._pushed.items() if pushed > position}
            self._state.record_soon(self._session_id, position)
