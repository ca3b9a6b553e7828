"""Specification of the directories, in which users find chats to join and people to talk to.

Any user may list the *open* chats, which are neither private nor direct, and learns only their names and topics. Any
user may also list the users whose accounts are not closed, and the administrators.
"""

from typing import NamedTuple, TypeAlias, assert_never

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.types import Page, Rejected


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
    """Return a page of the open chats, the users or the administrators. The caller has already checked the session."""
    if not chat.user_exists(service, command.actor):
        return Rejected("unknown-user", len(service.users))

    match command:
        case ListOpenChats():
            return list_open_chats(service, command)
        case ListUsers():
            return list_users(service, command)
        case ListAdministrators():
            return list_administrators(service, administrators, command)
        case _:
            assert_never(command)


def list_open_chats(service: chat.State, command: ListOpenChats) -> OpenChats:
    """Return a page of the chats that anyone may join, which are those without a guest list."""
    open_chats = {subject.chat_id: subject for subject in service.chats if subject.guests is None}
    items = []
    for chat_id in chat.page_of(open_chats, command.page):
        subject = open_chats[chat_id]
        items.append(OpenChat(chat_id, subject.name, subject.topic, is_member=command.actor in subject.members))
    return OpenChats(tuple(items), len(service.users))


def list_users(service: chat.State, command: ListUsers) -> chat.Users:
    matching = [user for user in service.users if user.username.startswith(command.prefix)]
    following = [user for user in matching if user.username > command.after]
    by_name = sorted(following, key=lambda user: user.username)
    return chat.Users(tuple(by_name[: max(command.limit, 0)]), len(service.users))


def list_administrators(
    service: chat.State, administrators: frozenset[int], command: ListAdministrators
) -> chat.Members:
    return chat.Members(chat.page_of(administrators, command.page), len(service.users))
