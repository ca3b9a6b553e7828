"""Finds out when guests began to write, and as whom. Guests are clients whose requests are not recorded.

A development cluster trusts the ``Telegraft-User`` header, so a guest can act as any user of the run. The proxies
therefore note each user whom a guest names. A write that nobody requested is still a violation for all other users.
"""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field

from linearizability.history import History
from telegraft.harness.chat.replay.request_file import USER_AGENT
from telegraft.harness.chat.replay.run_files import GUESTS_MARK
from telegraft.impl.http.header_formats import USER_HEADER

ANYONE = "anyone"
"""In place of a user's id: a guest's request could not be read, so it may have named any user."""

_WRITE_METHODS = (b"POST ", b"PUT ", b"DELETE ")
_WRITE_LINE = re.compile(rb"(?:POST|PUT|DELETE) \S{1,8192} HTTP/1\.[01]\r?\n")
_END_OF_HEAD = re.compile(rb"\r?\n\r?\n")
_RECORDED = re.compile(rb"^User-Agent: %b\r?$" % USER_AGENT.encode(), re.IGNORECASE | re.MULTILINE)
_USER = re.compile(rb"^%b:(.*)$" % USER_HEADER.encode(), re.IGNORECASE | re.MULTILINE)
_ID = re.compile(rb"\s*0*(\d{1,20})\s*")


@dataclass
class Arrivals:
    """When the first guest wrote, in the time of the history, and the ids of the users whom guests have named."""

    since_ns: float = math.inf
    users: set[str] = field(default_factory=set)

    @classmethod
    def of(cls, history: History) -> Arrivals:
        marks = [mark for mark in history.observations if mark.f == GUESTS_MARK]
        values = [mark.value for mark in marks if isinstance(mark.value, dict)]
        users = {str(value["user"]) for value in values if "user" in value}
        return cls(marks[0].time if marks else math.inf, users)

    @property
    def has_guests(self) -> bool:
        return self.since_ns < math.inf

    def has_named(self, user_id: int) -> bool:
        return str(user_id) in self.users or ANYONE in self.users


def guest_writers(chunk: bytes) -> list[str]:
    """Return the user of each unrecorded write that begins in these bytes from a client: an id, ``ANYONE``, or "" if
    the request names none.

    Recorded clients send the head of a request in one piece. A guest may split it, or send several requests at once.
    """
    writers: list[str] = []
    position = 0
    while line := _WRITE_LINE.search(chunk, position):
        end = _END_OF_HEAD.search(chunk, line.start())
        if end is None:
            return [*writers, ANYONE]
        head = chunk[line.start() : end.start()]
        if not _RECORDED.search(head):
            writers.append(_user_in(head))
        position = end.end()

    if chunk and not position and any(method.startswith(chunk[: len(method)]) for method in _WRITE_METHODS):
        return [ANYONE]  # the chunk ends within the request line
    return writers


def _user_in(head: bytes) -> str:
    header = _USER.search(head)
    if header is None:
        return ""
    user = _ID.fullmatch(header[1])
    return user[1].decode() if user else ANYONE
