"""The requests about one user's own view, and their answers."""

from __future__ import annotations

import json
from urllib.parse import quote

import msgspec

from impl.chat import commands
from impl.client.requests import Request, decoder, messages, page_query
from impl.node.service import Consistency

_moved = decoder(commands.MarkerMoved)
_own_chats = decoder(commands.OwnChats)
_own_chat = decoder(commands.OwnChat)


_user = decoder(commands.User)


class _Roles(msgspec.Struct):
    owner: int | None
    moderators: tuple[int, ...]
    as_of: int


_listed_roles = msgspec.json.Decoder(_Roles, strict=False)


def _roles(body: bytes) -> commands.Roles:
    found = _listed_roles.decode(body)
    return commands.Roles(found.owner or 0, found.moderators, found.as_of)


class _Place(msgspec.Struct):
    """The chat of an item; its other fields are those of a message."""

    chat_id: int


class _Page(msgspec.Struct):
    items: list[_Place]
    next: int | None


_places = msgspec.json.Decoder(_Page, strict=False)  # ids come as strings


def _found(body: bytes) -> commands.FoundMessages:
    page = _places.decode(body)
    found = messages(body)
    items = (commands.Found(place.chat_id, message) for place, message in zip(page.items, found.items, strict=True))
    return commands.FoundMessages(tuple(items), page.next or 0, found.as_of)


def move_marker(actor: int | None, chat_id: int, seq: int) -> Request:
    body = json.dumps({"read": seq}).encode("ascii")
    path = f"/v1/chats/{chat_id}/marker"
    return Request("PUT", path, body, {"Content-Type": "application/json"}, actor, True, _moved)


def say_typing(actor: int | None, chat_id: int) -> Request:
    return Request("PUT", f"/v1/chats/{chat_id}/typing", None, {}, actor, True, lambda _: None)


def me(actor: int | None, consistency: Consistency) -> Request:
    return Request("GET", f"/v1/users/me?consistency={consistency}", None, {}, actor, False, _user)


def own_chats(actor: int | None, page: commands.Page, consistency: Consistency) -> Request:
    path = f"/v1/users/me/chats?after={page.after}&limit={page.limit}&consistency={consistency}"
    return Request("GET", path, None, {}, actor, False, _own_chats)


def own_chat(actor: int | None, chat_id: int, consistency: Consistency) -> Request:
    return Request("GET", f"/v1/chats/{chat_id}?consistency={consistency}", None, {}, actor, False, _own_chat)


def roles(actor: int | None, chat_id: int, page: commands.Page | None, consistency: Consistency) -> Request:
    path = f"/v1/chats/{chat_id}/roles{page_query(page, f'&consistency={consistency}')}"
    return Request("GET", path, None, {}, actor, False, _roles)


def mentions(actor: int | None, before: int, limit: int, consistency: Consistency) -> Request:
    path = f"/v1/users/me/mentions?before={before}&limit={limit}&consistency={consistency}"
    return Request("GET", path, None, {}, actor, False, _found)


def set_profile(actor: int | None, name: str, about: str) -> Request:
    body = json.dumps({"name": name, "about": about}).encode("ascii")
    headers = {"Content-Type": "application/json"}
    return Request("PUT", "/v1/users/me/profile", body, headers, actor, True, lambda _: None)


def search(actor: int | None, text: str, before: int, limit: int) -> Request:
    path = f"/v1/search?text={quote(text, safe='')}&before={before}&limit={limit}"
    return Request("GET", path, None, {}, actor, False, _found)
