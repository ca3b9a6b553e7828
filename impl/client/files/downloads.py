"""Downloads a file as a series of ranges.

Each range is an ordinary call, which is retried at any node. No connection or slot is held while the program handles
the bytes, so it may call the client meanwhile, take its time, or abandon the download.
"""

import re
from collections.abc import Awaitable, Callable
from functools import partial
from urllib.parse import unquote

import httpx2

from telegraft.impl.chat.commands import CHUNK_BYTES, Chunk, File, ReadChunk
from telegraft.impl.client.files.request_sizes import next_size_bytes
from telegraft.impl.client.http.exchange import HttpResponse
from telegraft.impl.client.paging import PagedItems
from telegraft.impl.client.requests import Request, request_of
from telegraft.impl.node.service import Consistency

RANGE_BYTES = 16 * CHUNK_BYTES
"""The first and shortest range, and the most that the program gets at a time."""

MAX_RANGE_BYTES = 128 * CHUNK_BYTES
"""The most that a download holds in memory: a second of a user's default download rate."""

_CONTENT_RANGE = re.compile(r"bytes ([0-9]{1,19})-[0-9]+/([0-9]{1,19})")
_CONTENT_LENGTH = re.compile(r"[0-9]{1,19}")
_FILE_NAME = re.compile(r"filename\*=UTF-8''([^;\s]*)$")


def ranges(
    fetch: Callable[[Request], Awaitable[Chunk]], query: ReadChunk, now: Callable[[], float]
) -> PagedItems[bytes]:
    """Iterate over the bytes of the file that ``query`` names."""
    range_bytes = RANGE_BYTES

    async def fetch_at(offset: int) -> tuple[bytes, int | None]:
        nonlocal range_bytes
        request = _range_request(query, offset, range_bytes, may_be_short=True)
        began_s = now()
        part = await fetch(request._replace(is_continuing=offset > 0))
        range_bytes = max(next_size_bytes(len(part.data), now() - began_s, MAX_RANGE_BYTES), RANGE_BYTES)

        assert part.data or not part.file.size  # every range advances, so the download ends
        end = offset + len(part.data)
        return part.data, end if end < part.file.size else None

    return PagedItems(fetch_at, 0, lambda page: _pieces(page[0]), lambda page: page[1])


def _pieces(data: bytes) -> list[bytes]:
    return [data[offset : offset + RANGE_BYTES] for offset in range(0, len(data), RANGE_BYTES)]


def chunk_request(query: ReadChunk, consistency: Consistency = "linearizable") -> Request:
    """Return the request for exactly one chunk. The API does not report its ``as_of``, which is therefore 0."""
    request = _range_request(query, query.number * CHUNK_BYTES, CHUNK_BYTES, may_be_short=False)
    return request._replace(path=f"{request.path}?consistency={consistency}")


def _range_request(query: ReadChunk, offset: int, length: int, *, may_be_short: bool) -> Request:
    return request_of(query)._replace(
        headers={"Range": f"bytes={offset}-{offset + length - 1}"},
        receive=partial(_receive, query.file_id, offset, length, may_be_short),
        is_resumable=True,
    )


async def _receive(file_id: int, offset: int, length: int, may_be_short: bool, response: HttpResponse) -> Chunk:
    """Read a range. With ``may_be_short``, return the part that arrived before a failure, if there is one."""
    assert response.stream is not None
    file, position = _described(file_id, response)
    if position > offset or offset >= max(file.size, 1):
        raise httpx2.RemoteProtocolError("the response has another range than the request")
    end = min(offset + length, file.size)

    data = bytearray()
    try:
        async for piece in response.stream.aiter_bytes():
            # A proxy may ignore the range, and send the whole file.
            data += piece[max(offset - position, 0) : end - position]
            position += len(piece)
            if position > end:
                break
        if position < end:
            raise httpx2.RemoteProtocolError("the download ended early")
    except httpx2.RequestError:
        if not (data and may_be_short):
            raise
    return Chunk(file, bytes(data), 0)


def _described(file_id: int, response: HttpResponse) -> tuple[File, int]:
    """Return the file that a response's headers describe, and the offset at which its body begins."""
    headers = response.headers
    disposition = headers.get("content-disposition", "")
    if not disposition.startswith("attachment"):  # a proxy's login page, for example
        raise httpx2.RemoteProtocolError("the response is not a file: check that this is a node's URL")
    encoded_name = _FILE_NAME.search(disposition)
    name = unquote(encoded_name[1]) if encoded_name else ""

    if response.status == 206 and (found := _CONTENT_RANGE.fullmatch(headers.get("content-range", ""))):
        return File(file_id, name, int(found[2])), int(found[1])
    if response.status == 200 and (found := _CONTENT_LENGTH.fullmatch(headers.get("content-length", ""))):
        return File(file_id, name, int(found[0])), 0
    raise httpx2.RemoteProtocolError("the response does not give the file's size")
