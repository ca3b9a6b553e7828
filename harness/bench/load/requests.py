"""Requests that are built once; only the transaction id is inserted for each one sent.

They are the requests of the project's own client, so that no second place knows the API.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from functools import cache

from harness.bench.load.generator import Ask
from harness.bench.load.http1 import encoded
from impl.chat.commands import ReadMessages, Send
from impl.client.identity import user_header
from impl.client.requests import Request, events_request, request_of, requests_of_many

_MARK = "TRANSACTION-TRANSACTION"
"""Stands for a transaction id, or its beginning, in a request that is ready."""

RUN_CHARACTERS = 9
_DIGITS = len(_MARK) - RUN_CHARACTERS


def new_run() -> str:
    """A word of ``RUN_CHARACTERS`` that no other run has."""
    return secrets.token_hex(RUN_CHARACTERS // 2) + "-"


class Requests:
    """The requests of one run. ``hosts`` are the nodes as the header ``Host`` names them; ``run`` is that of
    ``new_run``, and begins every transaction id."""

    def __init__(self, hosts: list[str], run: str) -> None:
        self._hosts = hosts
        self._run = run
        self._sent = 0
        self.tokens: Mapping[int, str] = {}
        """The token of each user's session; the requests of other users name the user instead."""
        self._parts = cache(self._parts_of)
        self._many = cache(self._many_of)
        self._read = cache(self._read_of)

    def send(self, node: int, user: int, chat: int, text: str) -> Ask:
        """A message, under a transaction id of its own."""
        self._sent += 1
        txn_id = f"{self._run}{self._sent}"
        before, after = self._parts(node, user, chat, text)
        return Ask(node, before + txn_id.encode() + after, Send(user, chat, txn_id, text))

    def send_many(self, node: int, user: int, chat: int, text: str, count: int) -> Ask:
        """Messages in one request, each under a transaction id of its own."""
        self._sent += 1
        txn_id = f"{self._run}{self._sent:0{_DIGITS}}"
        return Ask(node, self._many(node, user, chat, text, count).replace(_MARK.encode(), txn_id.encode()))

    def read(self, node: int, user: int, chat: int, limit: int) -> Ask:
        """A linearizable read of a chat's first messages."""
        return self._read(node, user, chat, limit)

    def listen(self, node: int, user: int, chat: int) -> Ask:
        """A stream of the events of a chat."""
        return Ask(node, raw(events_request(user, None, chat), self._hosts[node], self.tokens.get(user, "")))

    def _parts_of(self, node: int, user: int, chat: int, text: str) -> tuple[bytes, bytes]:
        whole = raw(request_of(Send(user, chat, _MARK, text)), self._hosts[node], self.tokens.get(user, ""))
        before, _, after = whole.partition(_MARK.encode())
        return before, after

    def _many_of(self, node: int, user: int, chat: int, text: str, count: int) -> bytes:
        """The requests are as long as this one: the mark has the length of an id."""
        assert len(_MARK) == len(self._run) + _DIGITS
        ((_, request),) = requests_of_many([Send(user, chat, f"{_MARK}.{number}", text) for number in range(count)])
        return raw(request, self._hosts[node], self.tokens.get(user, ""))

    def _read_of(self, node: int, user: int, chat: int, limit: int) -> Ask:
        query = ReadMessages(user, chat, 0, limit)
        return Ask(node, raw(request_of(query), self._hosts[node], self.tokens.get(user, "")), query)


def raw(request: Request, host: str, token: str = "") -> bytes:
    """A whole request to ``host``, which stands in its header."""
    headers = {"Host": host, **request.headers}
    if token:
        headers |= {"Authorization": f"Bearer {token}"}
    elif request.actor is not None:
        headers |= user_header(request.actor)
    return encoded(request.method, request.path, headers, request.body)
