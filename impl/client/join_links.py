"""The client's records of join links, and the parsing of a link."""

import re
from datetime import datetime

import httpx2
import msgspec

from telegraft.impl.chat.commands import LinkedChat
from telegraft.impl.client.errors import Unsendable
from telegraft.impl.http.header_formats import JOIN_FRAGMENT

_SECRET = re.compile(r"[A-Za-z0-9_-]{1,200}")


class NewJoinLink(msgspec.Struct, frozen=True):
    """A join link that was just created. Its URL is a secret, and cannot be retrieved later."""

    link_id: int  # for ``Client.revoke_join_link``
    url: str
    expires_at: datetime

    @property
    def secret(self) -> str:
        return secret_of(self.url)

    def __repr__(self) -> str:
        return f"NewJoinLink(link_id={self.link_id}, url=..., expires_at={self.expires_at!r})"


class JoinLink(msgspec.Struct, frozen=True):
    """A valid join link, without its secret."""

    link_id: int
    issuer: int  # the user id of the administrator who created it
    label: str
    chat_ids: tuple[int, ...]
    expires_at: datetime
    uses: int  # the number of users who registered with it


class JoinOffer(msgspec.Struct, frozen=True):
    """What a join link offers to the person who opens it."""

    invited_by: str  # the username of its issuer; empty for a claim secret
    chats: tuple[LinkedChat, ...]


class JoinLinkList(msgspec.Struct, frozen=True):
    items: tuple[JoinLink, ...]


class _Created(msgspec.Struct):
    link_id: int
    path: str
    expires_at: datetime


def decode_created(node_url: str, body: bytes) -> NewJoinLink:
    origin = str(httpx2.URL(node_url).copy_with(userinfo=b""))  # the link is passed on, unlike a proxy's password
    created = msgspec.json.decode(body, type=_Created, strict=False)  # ids arrive as strings
    return NewJoinLink(created.link_id, origin + created.path, created.expires_at)


def secret_of(link: str) -> str:
    """Return the secret of a join link, given the link or only its secret. Raises ``Unsendable``."""
    if not isinstance(link, str):
        raise TypeError(f"a join link must be a str, not {type(link).__name__}: pass its url")
    _, _, secret = link.strip().rpartition(JOIN_FRAGMENT)
    if not _SECRET.fullmatch(secret):
        raise Unsendable(f"this is not a join link, which ends in {JOIN_FRAGMENT}SECRET: check how it was copied")
    return secret
