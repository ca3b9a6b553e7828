"""Declares the queries that list users, administrators and open chats."""

from typing import TypeAlias

import msgspec

from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.commands.declarations.registry import Page, Route, declare
from telegraft.impl.chat.commands.traits import Access, Reads


@declare(
    6,
    replies.OpenChats,
    Route("GET /v1/directory/chats{page}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ListOpenChats(msgspec.Struct, frozen=True, array_like=True, tag=86):
    """List the chats that are neither private nor direct."""

    actor: int
    page: Page


@declare(
    6,
    replies.Users,
    Route("GET /v1/directory/users?prefix={prefix}&after={after}&limit={limit}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ListUsers(msgspec.Struct, frozen=True, array_like=True, tag=87):
    """List at most ``limit`` users whose usernames begin with ``prefix`` and sort after ``after``, in that order."""

    actor: int
    prefix: str
    after: str
    limit: int


@declare(
    6,
    replies.Members,
    Route("GET /v1/administrators{page}{options}"),
    access=Access.USER,
    tokens=True,
    reads=Reads.BOUNDED,
)
class ListAdministrators(msgspec.Struct, frozen=True, array_like=True, tag=88):
    actor: int
    page: Page


DirectoryQuery: TypeAlias = ListOpenChats | ListUsers | ListAdministrators
