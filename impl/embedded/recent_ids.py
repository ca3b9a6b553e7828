"""Remembers the request ids of the last ten minutes, in so little memory that no rate of commands needs a limit.

An id takes a record of 21 bytes: a hash of the id, the hash of its command, and its status. The records of about one
minute form a *generation*, which expires as a whole. Within it, the hash selects a bucket, which is one byte string.

The records are replicated and stored, so nothing in this module may change without a new format.
"""

import hashlib
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from telegraft.impl.embedded.records import Generation, Status

RETENTION_MS = 10 * 60 * 1000
GENERATION_MS = 60 * 1000

BUCKETS = 2**14
"""At 10,000 commands per second, a lookup searches less than 1 KB in each generation."""

KEY_BYTES = 12
COMMAND_HASH_BYTES = 8
STATUSES: tuple[Status, ...] = ("ok", "refused", "bad-result")


class Applied(NamedTuple):
    """What is known of a recent request."""

    status: Status
    command_hash: bytes


class RecentIds:
    """The ids of the commands that were applied in the last ``RETENTION_MS`` of log time, or a little earlier."""

    def __init__(self, generations: Iterable[Generation]) -> None:
        self._generations = deque(generations)  # oldest first

    def find(self, request_id: str) -> Applied | None:
        bucket, key = _locate(request_id)
        for generation in self._generations:
            records = generation.buckets.get(bucket, b"")
            position = records.find(key)
            if position >= 0:
                record = records[position + KEY_BYTES :]
                return Applied(STATUSES[record[COMMAND_HASH_BYTES]], record[:COMMAND_HASH_BYTES])
        return None

    def add(self, request_id: str, applied: Applied, time_ms: int) -> None:
        if not self._generations or self._generations[-1].last_ms // GENERATION_MS < time_ms // GENERATION_MS:
            self._generations.append(Generation(time_ms, {}))
        generation = self._generations[-1]
        generation.last_ms = time_ms

        bucket, key = _locate(request_id)
        record = key + applied.command_hash.ljust(COMMAND_HASH_BYTES) + bytes([STATUSES.index(applied.status)])
        generation.buckets[bucket] = generation.buckets.get(bucket, b"") + record

    def expire(self, time_ms: int) -> None:
        while self._generations and time_ms - self._generations[0].last_ms > RETENTION_MS:
            self._generations.popleft()

    def capture(self) -> list[Generation]:
        """Return the generations as they are now. Only the newest can still change, so only that one is copied."""
        generations = list(self._generations)
        if generations:
            generations[-1] = replace(generations[-1], buckets=generations[-1].buckets.copy())
        return generations


def _locate(request_id: str) -> tuple[int, bytes]:
    """Return the bucket of an id, and the key that begins its record."""
    digest = hashlib.blake2b(request_id.encode(), digest_size=2 + KEY_BYTES).digest()
    return int.from_bytes(digest[:2]) % BUCKETS, digest[2:]
