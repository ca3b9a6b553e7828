"""Makes the contents of the workloads' files, and transfers files in ways for which the client has no method."""

import codecs
import hashlib
from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import quote

import msgspec

from telegraft.impl.chat.commands import CHUNK_BYTES, ReadChunk
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import RequestRejected
from telegraft.impl.client.requests import Request, ignore_body, request_of
from telegraft.impl.http.header_formats import TXN_HEADER
from telegraft.impl.http.limits import PAGE_MAX_ITEMS

SMALL: Final = 300
TWO_CHUNKS: Final = CHUNK_BYTES + 1
THREE_CHUNKS: Final = 2 * CHUNK_BYTES + SMALL
SIZES: Final = (0, 1, SMALL, CHUNK_BYTES, TWO_CHUNKS, THREE_CHUNKS)

LARGEST: Final = 10 * 1024 * 1024
"""The default limit on a file. Workloads reserve this size, but never send it."""

SMALL_QUOTA: Final = {"file_quota_mib": 32}
"""The node option with which four such reservations exceed the quota."""

NAME: Final = "tea \u2615 100%.bin"


class Uploaded(msgspec.Struct):
    """The response to a whole file."""

    file_id: int
    seq: int = 0  # of its message, if it was sent


def content_of(key: str, size: int) -> bytes:
    """Return the bytes of the file with this key.

    They repeat a pattern, so that a run's records stay small. Its length is odd, so that all chunks differ, and it has
    what a layer that handles text would change.
    """
    pattern = codecs.BOM_UTF8 + b"\r\n\x00\xff" + hashlib.sha256(key.encode()).digest()
    return (pattern * (size // len(pattern) + 1))[:size]


async def upload_whole(client: Client, chat: int, content: bytes, *, sends: bool, txn_id: str = "") -> Uploaded:
    """Upload a file in one request, as curl does."""
    path = f"/v1/chats/{chat}/uploads/{quote(NAME)}{'?send=true' if sends else ''}"
    headers = {TXN_HEADER: txn_id} if txn_id else {}
    decode = partial(msgspec.json.decode, type=Uploaded, strict=False)
    request = Request("PUT", path, content, headers, client.user_id, True, decode, has_txn_id=bool(txn_id))
    return await client._fetch(Uploaded, request)


async def download_from(client: Client, chat: int, file_id: int, offset: int) -> None:
    """Download a file in one request, or with an offset the rest of it."""
    request = request_of(ReadChunk(client.user_id or 0, chat, file_id, 0))
    headers = {"Range": f"bytes={offset}-"} if offset else {}
    await client._send(request._replace(headers=headers, decode=ignore_body))


async def download_all(client: Client, chat: int) -> list[int]:
    """Download the files that a chat's messages list, and return the ids of those that were served."""
    page = await client.read(chat, limit=PAGE_MAX_ITEMS)
    served = []
    for message in page.items:
        for file in message.files:
            if file.name != NAME and file.size:
                continue  # a guest's, whose bytes the run does not record
            with suppress(RequestRejected):
                async for _ in client.download(chat, file):
                    pass
                served.append(file.file_id)
    return served
