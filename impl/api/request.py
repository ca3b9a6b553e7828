"""A request as the parameters of an operation read it (``telegraft.impl.api.parameters``)."""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from telegraft.impl.api.auth.loopback_guard import is_forwarded
from telegraft.impl.api.body_headers import PART_HEADERS
from telegraft.impl.api.cross_site import site_headers
from telegraft.impl.api.quotas import quota_key
from telegraft.impl.api.schemas import parse_id
from telegraft.impl.http.etags import IF_MATCH, IF_NONE_MATCH
from telegraft.impl.http.header_formats import REQUEST_ID_HEADER, USER_HEADER
lazy from telegraft.impl.api.auth.sessions import Caller
lazy from telegraft.impl.http.application import Channel
lazy from telegraft.impl.http.parser import Head

_USER = USER_HEADER.lower().encode("ascii")
_REQUEST_ID = REQUEST_ID_HEADER.lower().encode("ascii")


class HeaderSummary:
    """What every request needs to know of its headers. All requests with the same ``Fields`` share it, so it depends
    neither on the node's state nor on the values of ``telegraft.impl.http.parser.PER_REQUEST_HEADERS``."""

    __slots__ = (
        "authorization",
        "user_id",
        "quota_key",
        "site",
        "is_forwarded",
        "has_conditions",
        "has_request_id",
        "may_be_partial",
    )

    def __init__(self, headers: Sequence[tuple[bytes, bytes]]) -> None:
        names = dict(headers).keys()
        self.is_forwarded = is_forwarded(names)
        self.has_conditions = IF_MATCH in names or IF_NONE_MATCH in names
        self.has_request_id = _REQUEST_ID in names
        self.may_be_partial = not PART_HEADERS.isdisjoint(names)
        self.site = site_headers(headers)
        self.authorization = [value for name, value in headers if name == b"authorization"]

        users = [value for name, value in headers if name == _USER]
        self.user_id = parse_id(users[0].decode("latin-1")) if len(users) == 1 else None
        """The user that the request names, if it has exactly one valid ``Telegraft-User``."""
        self.quota_key = None if self.user_id is None else quota_key(self.user_id, has_token=False)


# A field would load the lazy name itself.
type _Caller = Caller
type _Channel = Channel
type _Head = Head


class Request(msgspec.Struct, gc=False):
    """An authenticated request for an operation."""

    head: _Head
    channel: _Channel
    summary: HeaderSummary
    caller: _Caller | None  # of its token
    tail: str  # the open end of the decoded path, or else its last segment
    query: Mapping[str, str]
    proxies: frozenset[str]  # whose ``X-Forwarded-For`` is trusted
    make_id: Callable[[], str]  # generates a transaction id
