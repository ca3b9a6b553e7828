"""Records each HTTP request of a real run's clients, retries included, with its response and its interval."""

from collections.abc import Callable, Mapping
from contextlib import suppress

import httpx2
import msgspec

from telegraft.harness.chat.replay.api_model import Json, decode_body, find_operation, is_specified
from telegraft.harness.chat.replay.run_files import PUSH_SECRETS, concealed, packed, unpacked
from telegraft.impl.client.attempts.outcomes import NOTHING_SENT
from telegraft.impl.http.header_formats import TXN_HEADER, USER_HEADER, read_token, token_of

STORED_HEADERS = (USER_HEADER, TXN_HEADER, "Range")

SECRET_KEYS = ("password", "old", "new", "code", "claim", "token", "secret", "join_secret", *PUSH_SECRETS)
"""The keys of request and response bodies whose values are never stored."""


class RequestRecord(msgspec.Struct, omit_defaults=True):
    """One line of the file. Times are those of the history."""

    begin_ns: int
    end_ns: int
    node: int
    method: str
    target: str
    headers: dict[str, str]
    body: msgspec.Raw
    response: msgspec.Raw
    status: int = 0  # 0: there was no complete response
    was_sent: bool = True
    upload: str = ""  # the packed bytes of a file or chunk, in place of ``body``

    def request(self) -> httpx2.Request:
        content = unpacked(self.upload) if self.upload else bytes(self.body)
        return httpx2.Request(self.method, self.target, headers=self.headers, content=content)


class RecordingTransport(httpx2.AsyncBaseTransport):
    """Passes each request that the specification covers to ``write`` when it ends. ``urls`` are those of the nodes."""

    def __init__(
        self,
        inner: httpx2.AsyncBaseTransport,
        write: Callable[[RequestRecord], None],
        now_ns: Callable[[], int],
        urls: Mapping[int, str],
    ) -> None:
        self._inner = inner
        self._write = write
        self._now_ns = now_ns
        self._nodes = {httpx2.URL(url).netloc: node for node, url in urls.items()}

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        """Send a request and return its response. Requests that the specification covers are always recorded."""
        operation, path = find_operation(request.method, request.url.path)
        if operation is None or not (is_specified(operation.endpoint) or operation.admin_only):
            return await self._inner.handle_async_request(request)

        record = self._begin(request)
        if operation.is_webhook:
            record.target = operation.path.format(token=_stand_in(path["token"]))
        if operation.endpoint in ("put_chunk", "upload_file"):
            record.upload = packed(request.content)
        try:
            response = await self._inner.handle_async_request(request)
            try:
                body = await response.aread()
            finally:
                await response.aclose()
            record.status = response.status_code
            record.response = _stored_body(response.headers.get("Content-Type", ""), body)
        except NOTHING_SENT:
            record.was_sent = False
            raise
        finally:
            record.end_ns = self._now_ns()
            self._write(record)
        return response

    def _begin(self, request: httpx2.Request) -> RequestRecord:
        """Return the record of a request that is about to be sent, with its secrets concealed and no response yet."""
        headers = {name: request.headers[name] for name in STORED_HEADERS if name in request.headers}
        if authorization := request.headers.get("Authorization"):
            headers["Authorization"] = f"Bearer {_stand_in(authorization.split()[-1])}"
        return RequestRecord(
            begin_ns=self._now_ns(),
            end_ns=0,
            node=self._nodes.get(request.url.netloc, 0),
            method=request.method,
            target=request.url.raw_path.decode(),
            headers=headers,
            body=_stored_body("application/json", request.content),
            response=msgspec.Raw(b"{}"),
        )

    async def aclose(self) -> None:
        await self._inner.aclose()


def _stored_body(media_type: str, body: bytes) -> msgspec.Raw:
    """Return a body as a JSON object without secrets. Anything but JSON or a file becomes an empty object."""
    try:
        fields = dict(decode_body(media_type, body))
    except ValueError, TypeError:
        fields = {}
    _conceal(fields)
    return msgspec.Raw(msgspec.json.encode(fields))


def _conceal(fields: Json) -> None:
    """Replace the secrets in an object, and in the objects that are its values."""
    if "secret" in fields and "path" in fields:  # a new join link
        fields["path"] = fields["path"].replace(fields["secret"], _stand_in(fields["secret"]))
    for key, value in fields.items():
        if key in SECRET_KEYS and isinstance(value, str):
            fields[key] = _stand_in(value)
        elif isinstance(value, dict):
            _conceal(value)


def _stand_in(secret: str) -> str:
    """Conceal a secret. A token keeps its form and its session id."""
    with suppress(ValueError):
        session_id, rest = read_token(secret)
        return token_of(session_id, concealed(rest))
    return concealed(secret)
