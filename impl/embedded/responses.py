"""Stores responses by request id. The table is part of the replicated state, so a retry finds it on any leader.

A call is *named* if it has a request id, and otherwise *anonymous*. The table holds a number of responses of each kind,
beyond which the oldest are evicted. The id of a named call also stays in ``telegraft.impl.embedded.recent_ids``. Under
the rules before format 13, both kinds share that number, and nothing stays.

A large result is dropped earlier in two cases. Its id then stays, so a retry is still recognized.

- The program has limited the total size of the results. The oldest go first.
- Its call was anonymous, and has finished. Only the calling node can retry such a call. So the id that it generates
  names the node, and its later anonymous calls say which responses it no longer awaits.

A request carries the commit index that its node knew when the call began, and every copy of the request lands after
that index. If a response from after that index has been evicted, the request might be a duplicate, so it is not
applied. A delayed or internally retried request therefore never runs twice, however small the table is.
"""

import re
from collections import OrderedDict, defaultdict, deque
from collections.abc import Mapping
from random import Random

from msgspec import msgpack
from msgspec.structs import replace

from telegraft.impl.embedded.recent_ids import Applied, RecentIds
from telegraft.impl.embedded.records import Command, Request, Response
from telegraft.impl.embedded.values import fingerprint, short_hash

SMALL_VALUE_BYTES = 64
"""A result up to this size takes less memory than its record, so it is neither counted nor dropped."""

LOST_REASON = b"The command was refused, and the reason is no longer stored"

_ANONYMOUS_ID = re.compile(r"([0-9]+)\x00[0-9a-f]{32}\x00")


class StoredResponses:
    """The responses to the latest commands, oldest first."""

    def __init__(self, responses: Mapping[str, Response], evicted_index: int, recent: RecentIds | None) -> None:
        self.by_id: OrderedDict[str, Response] = OrderedDict()
        self.evicted_index = evicted_index  # of the newest evicted response
        self.recent = recent  # None under the rules before format 13
        self._named_ids: deque[str] = deque()
        self._anonymous_ids: deque[str] = deque()
        self._large_sizes: OrderedDict[str, int] = OrderedDict()
        self._large_bytes = 0
        self._large_by_caller: defaultdict[int, OrderedDict[str, None]] = defaultdict(OrderedDict)  # anonymous only
        for request_id, response in responses.items():
            self._insert(request_id, response)

    def keep_recent_ids(self, time_ms: int) -> None:
        """Adopt the rules of format 13. The stored responses have no times, so their ids count as new."""
        self.recent = RecentIds(())
        for request_id in self._named_ids:
            response = self.by_id[request_id]
            self.recent.add(request_id, Applied(response.status, response.command_hash), time_ms)

    def answer(self, request: Request, index: int, time_ms: int) -> Response | None:
        """Return the response to a request that must not be applied, or None if it is new."""
        stored = self.by_id.get(request.request_id)
        if self.recent is not None:
            self.recent.expire(time_ms)
            may_be_recent = stored is None and not anonymous_caller(request.request_id)
            if may_be_recent and (applied := self.recent.find(request.request_id)):
                value = LOST_REASON if applied.status == "refused" else b""
                # The original's index is gone. A later one also makes the caller wait for the original's receipt.
                stored = Response(applied.status, value, index, applied.command_hash)

        if stored is not None:
            return stored if _is_retry(request, stored) else Response("id-reused")
        if request.seen_index < self.evicted_index:
            return Response("expired", index=index)
        return None

    def add(self, request: Request, response: Response, time_ms: int) -> None:
        """Store a response, and enforce the bounds that its request carries."""
        same_kind = self._insert(request.request_id, response)
        if self.recent is None:
            while len(self.by_id) > request.keep_responses:
                self._evict_oldest(self._ids_like(next(iter(self.by_id))))
        else:
            if same_kind is self._named_ids:
                self.recent.add(request.request_id, Applied(response.status, response.command_hash), time_ms)
            while len(same_kind) > request.keep_responses:
                self._evict_oldest(same_kind)

        if isinstance(request, Command):
            self._drop_finished(request)
            while self._large_bytes > request.keep_response_bytes:
                self._drop_result(next(iter(self._large_sizes)))

    def _ids_like(self, request_id: str) -> deque[str]:
        return self._anonymous_ids if anonymous_caller(request_id) else self._named_ids

    def _evict_oldest(self, request_ids: deque[str]) -> None:
        request_id = request_ids.popleft()
        evicted = self.by_id.pop(request_id)
        self.evicted_index = max(self.evicted_index, evicted.index)
        if request_id in self._large_sizes:
            self._forget_large(request_id)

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

    def _insert(self, request_id: str, response: Response) -> deque[str]:
        """Store a response, and return the ids of its kind."""
        self.by_id[request_id] = response
        if len(response.value) > SMALL_VALUE_BYTES:
            self._large_sizes[request_id] = len(response.value)
            self._large_bytes += len(response.value)
            if caller := anonymous_caller(request_id):
                self._large_by_caller[caller][request_id] = None

        same_kind = self._ids_like(request_id)
        same_kind.append(request_id)
        return same_kind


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
