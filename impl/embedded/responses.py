"""Stores responses by request id. The table is part of the replicated state, so a retry finds it on any leader.

Beyond its number of responses, the oldest are evicted with their ids. A large result is dropped earlier in two cases.
Its id then stays, so a retry is still recognized.

- The program has limited the total size of the results. The oldest go first.
- Its call was *anonymous*, that is without a request id, and has finished. Only the calling node can retry such a call.
  So the id that it generates names the node, and its later anonymous calls say which responses it no longer awaits.

A request carries the commit index that its node knew when the call began, and every copy of the request lands after
that index. If a response from after that index has been evicted, the request might be a duplicate, so it is not
applied. A delayed or internally retried request therefore never runs twice, however small the table is.
"""

from __future__ import annotations

import re
from collections import OrderedDict, defaultdict
from collections.abc import Mapping
from random import Random

from msgspec import msgpack
from msgspec.structs import replace

from telegraft.impl.embedded.records import Command, Request, Response
from telegraft.impl.embedded.values import fingerprint, short_hash

SMALL_VALUE_BYTES = 64
"""A result up to this size takes less memory than its record, so it is neither counted nor dropped."""

_ANONYMOUS_ID = re.compile(r"([0-9]+)\x00[0-9a-f]{32}\x00")


class StoredResponses:
    """The responses to the latest commands, oldest first."""

    def __init__(self, responses: Mapping[str, Response], evicted_index: int) -> None:
        self.by_id: OrderedDict[str, Response] = OrderedDict()
        self.evicted_index = evicted_index  # of the newest evicted response
        self._large_sizes: OrderedDict[str, int] = OrderedDict()
        self._large_bytes = 0
        self._large_by_caller: defaultdict[int, OrderedDict[str, None]] = defaultdict(OrderedDict)  # anonymous only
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
            if request_id in self._large_sizes:
                self._forget_large(request_id)

        if isinstance(request, Command):
            self._drop_finished(request)
            while self._large_bytes > request.keep_response_bytes:
                self._drop_result(next(iter(self._large_sizes)))

    def _drop_finished(self, command: Command) -> None:
        request_ids = self._large_by_caller.get(anonymous_caller(command.request_id))
        while request_ids:
            oldest = next(iter(request_ids))
            if self.by_id[oldest].index > command.finished_index:
                return
            self._drop_result(oldest)

    def _drop_result(self, request_id: str) -> None:
        self._forget_large(request_id)
        self.by_id[request_id] = replace(self.by_id[request_id], value=b"")

    def _forget_large(self, request_id: str) -> None:
        self._large_bytes -= self._large_sizes.pop(request_id)
        if caller := anonymous_caller(request_id):
            del self._large_by_caller[caller][request_id]

    def _insert(self, request_id: str, response: Response) -> None:
        self.by_id[request_id] = response
        if len(response.value) > SMALL_VALUE_BYTES:
            self._large_sizes[request_id] = len(response.value)
            self._large_bytes += len(response.value)
            if caller := anonymous_caller(request_id):
                self._large_by_caller[caller][request_id] = None


def anonymous_id(node_id: int, entropy: Random) -> str:
    """Return a request id for a call without one. Its null characters set it apart from the ids of programs."""
    return f"{node_id}\0{entropy.randbytes(16).hex()}\0"


def anonymous_caller(request_id: str) -> int:
    """Return the id of the node that has generated a request id, or 0 if a program or an earlier release chose it."""
    match = _ANONYMOUS_ID.fullmatch(request_id)
    return int(match[1]) if match else 0


def command_hash(request: Request) -> bytes:
    """Return the hash that is stored with the response to a request."""
    return request.fingerprint if isinstance(request, Command) else short_hash(request.command)


def _is_retry(request: Request, stored: Response) -> bool:
    """Return whether a request repeats a stored response's command, which an earlier release may have handled."""
    if stored.command_hash in (command_hash(request), short_hash(request.command)):
        return True
    return isinstance(request, Command) and stored.command_hash == fingerprint(msgpack.decode(request.command))
