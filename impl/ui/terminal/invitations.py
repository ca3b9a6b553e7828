"""Tells the user about pending invitations, and declines them. ``/join`` accepts one."""

from collections.abc import Callable, Collection
from contextlib import suppress

from telegraft.impl.chat.commands import Unchanged
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.ui.terminal.chat_state import CLOSED_ACCOUNT, PAGE


class Invitations:
    """The user's first ``PAGE`` pending invitations. ``notify`` is called with notices for the user."""

    def __init__(self, client: Client, notify: Callable[[str], None]) -> None:
        self._client = client
        self._notify = notify

    async def announce(self, changed: Wakeup) -> None:
        """Background task: show each new invitation once."""
        known: Collection[int] = ()
        while True:
            await changed.wait()
            with suppress(NotDone, OutcomeUnknown, RequestInvalid, RequestRejected):  # reconnecting notifies again
                known = await self._show_except(known)

    async def show(self, _rest: str) -> None:
        if not await self._show_except(()):
            self._notify("You have no invitations.")

    async def decline(self, text: str) -> None:
        if not text.isdecimal():
            self._notify("Usage: /decline ID. See /invitations for the ids.")
        elif isinstance(await self._client.decline(int(text)), Unchanged):
            self._notify("You have no invitation to that chat; see /invitations.")
        else:
            self._notify("You declined the invitation.")

    async def _show_except(self, known: Collection[int]) -> Collection[int]:
        """Show the invitations to all but the ``known`` chats, and return the chat ids of all."""
        items = (await self._client.invitations(limit=PAGE)).items
        if new := [one for one in items if one.chat_id not in known]:
            users = (await self._client.users({one.invited_by for one in new})).items
            names = {user.user_id: user.username for user in users}
            lines = [
                f"{names.get(one.invited_by, CLOSED_ACCOUNT)} invited you to {one.name}: /join {one.chat_id}"
                for one in new
            ]
            more = " More may follow these." if len(items) == PAGE else ""
            self._notify("\n".join([*lines, f"/decline ID declines an invitation.{more}"]))
        return {one.chat_id for one in items}
