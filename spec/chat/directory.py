"""Specification of the directories, in which users find chats to join and people to talk to.

Any user may list the *open* chats, which are neither private nor direct, and learns only their names and topics. Any
user may also list the users whose accounts are not closed, and the administrators.
"""

from __future__ import annotations

from typing import NamedTuple, TypeAlias

from spec import chat
from spec.chat import Page, Rejected


class ListOpenChats(NamedTuple):
    actor: int
    page: Page


class ListUsers(NamedTuple):
    """Query for at most ``limit`` users whose usernames begin with ``prefix`` and sort after ``after``, in order."""

    actor: int
    prefix: str
    after: str
    limit: int


class ListAdministrators(NamedTuple):
    actor: int
    page: Page


DirectoryQuery: TypeAlias = ListOpenChats | ListUsers | ListAdministrators


class OpenChat(NamedTuple):
    chat_id: int
    name: str
    topic: str
    is_member: bool  # the actor


class OpenChats(NamedTuple):
    items: tuple[OpenChat, ...]  # ascending by chat id
    as_of: int  # the number of users


def query(
    service: chat.State, administrators: frozenset[int], command: DirectoryQuery
) -> OpenChats | chat.Users | chat.Members | Rejected:
    """Answer a query that passed the session checks."""
    as_of = len(service.users)
    if not chat.user_exists(service, command.actor):
        return Rejected("unknown-user", as_of)
    if isinstance(command, ListAdministrators):
        return chat.Members(chat.page_of(administrators, command.page), as_of)
    if isinstance(command, ListUsers):
        found = (u for u in service.users if u.username.startswith(command.prefix) and u.username > command.after)
        return chat.Users(tuple(sorted(found, key=lambda user: user.username))[: max(command.limit, 0)], as_of)
    listed = {
        c.chat_id: OpenChat(c.chat_id, c.name, c.topic, command.actor in c.members)
        for c in service.chats
        if c.guests is None
    }
    return OpenChats(tuple(listed[chat_id] for chat_id in chat.page_of(listed, command.page)), as_of)
