"""Stores responses by request id. The table is part of the replicated state, so a retry finds it on any leader.

It has two bounds. Beyond its size in bytes, the oldest large results are dropped. Their ids stay, so a retry is still
recognized. Beyond its number of responses, the oldest are evicted with their ids.

A request carries the commit index that its node knew when the call began, and every copy of the request lands after
that index. If a response from after that index has been evicted, the request might be a duplicate, so it is not
applied. A delayed or internally retried request therefore never runs twice, however small the table is.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping

from msgspec import msgpack
from msgspec.structs import replace

from impl.embedded.records import Command, Request, Response
from impl.embedded.values import fingerprint, short_hash

SMALL_VALUE_BYTES = 64
"""A result up to this size takes less memory than its record, so it is neither counted nor dropped."""


class StoredResponses:
    """The responses to the latest commands, oldest first."""

    def __init__(self, responses: Mapping[str, Response], evicted_index: int) -> None:
        self.by_id: OrderedDict[str, Response] = OrderedDict()
        self.evicted_index = evicted_index  # of the newest evicted response
        self._large_sizes: OrderedDict[str, int] = OrderedDict()
        self._large_bytes = 0
        for request_id, response in responses.items():
            self._insert(request_id, response)

    def answer(self, request: Request, index: int) -> Response | None:
        """Return the response to a request that must not be applied, or None if it is new."""
        stored = self.by_id.get(request.request_id)
        if stored is not None:
            return stored if _is_retry(request, stored) else Response("id-reused")
        if request.seen_index < self.evicted_index:
            return Response("expired", index=index)
        return None

    def add(self, request: Request, response: Response) -> None:
        """Store a response, and enforce the bounds that its request carries."""
        self._insert(request.request_id, response)
        while len(self.by_id) > request.keep_responses:
            request_id, evicted = self.by_id.popitem(last=False)
            self.evicted_index = evicted.index
            self._large_bytes -= self._large_sizes.pop(request_id, 0)

        while isinstance(request, Command) and self._large_bytes > request.keep_response_bytes:
            request_id, size_bytes = self._large_sizes.popitem(last=False)
            self._large_bytes -= size_bytes
            self.by_id[request_id] = replace(self.by_id[request_id], value=b"")

    def _insert(self, request_id: str, response: Response) -> None:
        self.by_id[request_id] = response
        if len(response.value) > SMALL_VALUE_BYTES:
            self._large_sizes[request_id] = len(response.value)
            self._large_bytes += len(response.value)


def command_hash(request: Request) -> bytes:
    """Return the hash that is stored with the response to a request."""
    return request.fingerprint if isinstance(request, Command) else short_hash(request.command)


def _is_retry(request: Request, stored: Response) -> bool:
    """Return whether a request repeats a stored response's command, which an earlier release may have handled."""
    if stored.command_hash in (command_hash(request), short_hash(request.command)):
        return True
    return isinstance(request, Command) and stored.command_hash == fingerprint(msgpack.decode(request.command))
