"""Builds the requests that parse Markdown."""

import json
from collections.abc import Iterable, Iterator

import msgspec

from telegraft.impl.chat.markdown import MarkdownNode
from telegraft.impl.client.requests import Request
from telegraft.impl.http.limits import BODY_MAX_BYTES, MARKDOWN_MAX_TEXTS

_BODY = b'{"texts":[%b]}'


class Trees(msgspec.Struct):
    items: list[list[MarkdownNode]]


def markdown_requests(actor: int, texts: Iterable[str]) -> Iterator[Request]:
    """Split texts, in order, into requests within the API's limits. Each response decodes to ``Trees``."""
    batch: list[bytes] = []
    size_bytes = len(_BODY)
    for text in texts:
        encoded = json.dumps(text).encode("ascii")
        if batch and (len(batch) == MARKDOWN_MAX_TEXTS or size_bytes + len(encoded) > BODY_MAX_BYTES):
            yield _request(actor, batch)
            batch = []
            size_bytes = len(_BODY)
        batch.append(encoded)
        size_bytes += len(encoded) + 1
    if batch:
        yield _request(actor, batch)


def _request(actor: int, batch: list[bytes]) -> Request:
    body = _BODY % b",".join(batch)
    headers = {"Content-Type": "application/json"}
    return Request(
        "POST", "/v1/markdown", body, headers, actor, is_write=False, decode=msgspec.json.Decoder(Trees).decode
    )
