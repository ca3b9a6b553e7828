"""Reads a request body within size and time limits, and validates it against a model.

Malformed JSON gets 400 with the position, and an invalid value gets 422 with the field. A lone surrogate escape is
well-formed JSON (RFC 8259, section 8.2) but not Unicode text, and pydantic reports it as a syntax error. An unparsable
body is therefore parsed again, leniently, to find the field that contains one.
"""

import codecs
import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Any

import msgspec
import trio
from pydantic import BaseModel, ValidationError
lazy from pydantic_core import ErrorDetails

from telegraft.impl.api.schemas import ID_PATTERN, TXN_PATTERN, NewMessages
from telegraft.impl.api.schemas.flat_decoders import flat_decoder
from telegraft.impl.http import limits, problems
from telegraft.impl.http.application import Channel
from telegraft.impl.http.parser import Head
from telegraft.impl.http.problems import Problem, invalid

_LONE_SURROGATE = re.compile(r"[\ud800-\udfff]")
_encode_json = msgspec.json.Encoder().encode

BODY_MAX_DEPTH = 3
"""The maximum nesting depth of a body: an object with a list of objects."""

MAX_LISTED_ERRORS = limits.BATCH_MAX_MESSAGES
"""The most invalid fields that a response lists. A body can hold tens of thousands."""

EMPTY_BODIES = (b"", b"{}", b"null")
"""Bodies that count as empty, after stripping whitespace."""

PATTERN_ERRORS = {
    limits.USERNAME_PATTERN: "only a-z, 0-9, '.', '_' and '-' are allowed, and the first must be a letter or a digit",
    limits.LINE_PATTERN: "one line is allowed, without line breaks and control characters",
    limits.ADDRESS_PATTERN: "only visible ASCII characters are allowed",
    ID_PATTERN: "a decimal number is needed, as a string",
    TXN_PATTERN: "a transaction id has 1 to 128 visible ASCII characters",
}
"""Field pattern -> error message for a mismatch."""

LONG_TEXT_ADVICE = "Send a longer text as a file: see `telegraft manual chat/files`."

COMPRESSIONS = {
    b"\x1f\x8b": "gzip",
    b"\x78\x01": "deflate",
    b"\x78\x5e": "deflate",
    b"\x78\x9c": "deflate",
    b"\x78\xda": "deflate",
    b"\x28\xb5\x2f\xfd": "zstd",
}
"""Magic bytes -> ``Content-Encoding``. No JSON text starts with any of them."""


async def require_no_body(head: Head, channel: Channel) -> None:
    """Raise ``Problem`` (400) if the request has a body. ``{}`` and ``null`` count as no body, because generic clients
    always send one of them. Raises ``Disconnected`` if the client disconnects."""
    try:
        body = (await read_body(head, channel)).removeprefix(codecs.BOM_UTF8)
    except Problem as problem:  # too large or too slow, so not empty
        raise _unexpected_body(problem.detail, problem.headers) from None
    if body.strip(b" \t\r\n") not in EMPTY_BODIES:
        raise _unexpected_body(f"The body has {len(body):,} bytes.")


def _unexpected_body(detail: str, headers: Mapping[str, str] | None = None) -> Problem:
    return Problem(
        problems.UNEXPECTED_BODY, f"This request takes no body: send it without one. {detail}", headers=headers
    )


async def read_body(
    head: Head,
    channel: Channel,
    max_bytes: int = limits.BODY_MAX_BYTES,
    timeout_s: float = limits.BODY_TIMEOUT_S,
    advice: str = "",
) -> bytes:
    """Read the body.

    Raises ``Problem`` (413 beyond ``max_bytes``, with the ``advice``; 408 after ``timeout_s`` and the time that
    progress has earned) and ``Disconnected``.
    """
    if (head.length or 0) > limits.BODY_DRAIN_MAX_BYTES:
        raise _too_large(max_bytes, f"{head.length:,} bytes", advice)

    # An oversized body is still drained, up to a limit, or the client would see a reset instead of the 413.
    body = bytearray()
    size_bytes = 0
    began_s = trio.current_time()
    with trio.move_on_after(timeout_s) as scope:
        while True:
            piece, has_more = await channel.receive_body(limits.MIN_BYTES_PER_S)
            size_bytes += len(piece)
            if size_bytes <= max_bytes:
                body += piece
            if has_more and size_bytes <= max_bytes and len(piece) >= limits.MIN_BYTES_PER_S:
                scope.deadline = limits.extended_deadline(scope.deadline, trio.current_time(), len(piece))
            if not has_more or size_bytes > limits.BODY_DRAIN_MAX_BYTES:
                break

    if scope.cancelled_caught:
        raise Problem(
            problems.BODY_TIMEOUT,
            f"The body is incomplete after {scope.deadline - began_s:.0f} s ({size_bytes:,} bytes); nothing was done.",
            headers={"Connection": "close"},
        )
    if size_bytes > max_bytes:
        raise _too_large(max_bytes, "more", advice)
    return bytes(body)


def _too_large(max_bytes: int, size: str, advice: str) -> Problem:
    return Problem(
        problems.BODY_TOO_LARGE,
        f"The body is limited to {max_bytes:,} bytes, this one has {size}. {advice}".rstrip(),
        members={"limit_bytes": max_bytes},
        headers={"Connection": "close"},
    )


class BodyStream:
    """A body of known ``size`` that an endpoint reads piece by piece. Until the first read, a client that expects
    ``100 Continue`` sends none of it."""

    def __init__(self, head: Head, channel: Channel, timeout_s: float) -> None:
        """Raises ``Problem`` if the request does not state its length (411)."""
        if head.length is None or not head.values_of("Content-Length"):
            detail = (
                "Send Content-Length, because the space is reserved before the bytes arrive. With curl, use -T FILE "
                "for a file, and -X PUT --data-binary @- for a pipe."
            )
            raise Problem(problems.LENGTH_REQUIRED, detail)
        self.size = head.length
        self._channel = channel
        self._timeout_s = timeout_s
        self._buffer = bytearray()
        self._received_bytes = 0
        self._has_more = True

    async def read(self, size_bytes: int) -> bytes:
        """Return the next ``size_bytes``, or fewer at the end. Raises ``Problem`` (400, 408) and ``Disconnected``."""
        with trio.move_on_after(self._timeout_s) as scope:
            while self._has_more and len(self._buffer) < size_bytes:
                await self._receive(size_bytes - len(self._buffer))
        if scope.cancelled_caught:
            detail = f"Fewer than {size_bytes:,} bytes of the body arrived in {self._timeout_s:g} s: send it again."
            raise Problem(problems.BODY_TIMEOUT, detail, headers={"Connection": "close"})

        piece = bytes(self._buffer[:size_bytes])
        del self._buffer[:size_bytes]
        return piece

    async def _receive(self, enough_bytes: int) -> None:
        piece, self._has_more = await self._channel.receive_body(enough_bytes)
        self._buffer += piece
        self._received_bytes += len(piece)

        # ASGI does not promise that the server enforces the length.
        is_short = not self._has_more and self._received_bytes < self.size
        if is_short or self._received_bytes > self.size:
            raise Problem(problems.MALFORMED_REQUEST, f"Send the {self.size:,} bytes that Content-Length announces.")


def parse_body(head: Head, body: bytes, model: type[BaseModel]) -> Any:
    """Validate a body against ``model``, and return an object with its fields. Raises ``Problem`` (400 or 422)."""
    decode = flat_decoder(model)
    try:
        parsed = _validate(head, body, model) if decode is None else decode(body)
        if decode is not None and _encode_json(parsed) == body:  # as with most clients; then no key is repeated
            return parsed
    except msgspec.MsgspecError, UnicodeDecodeError:
        parsed = _validate(head, body, model)  # explains what is wrong

    # A duplicate key adds a colon and a string. A batch has one key, and three keys and three strings per message.
    if model is NewMessages:
        may_repeat_keys = body.count(b'"') > 2 * (1 + 6 * len(parsed.messages))
    else:
        may_repeat_keys = body.count(b":") > 1
    if may_repeat_keys:
        _reject_duplicate_keys(body)
    return parsed


def _validate(head: Head, body: bytes, model: type[BaseModel]) -> Any:
    try:
        return model.__pydantic_validator__.validate_json(body)  # twice as fast as the public API
    except ValidationError as error:
        details = error.errors(include_url=False)

    if details[0]["type"] == "json_invalid":
        reason = _encoding_error(body, head) if body else None
        if reason is not None:
            raise Problem(problems.MALFORMED_JSON, f"The body is not JSON: {reason}.")
        raise _malformed_json(body, model, str(details[0]["ctx"]["error"]))
    raise validation_problem(details)


def validation_problem(details: Iterable[ErrorDetails]) -> Problem:
    """Convert pydantic validation errors to a 422 problem."""
    errors = []
    for detail in islice(filter(_is_own_error, details), MAX_LISTED_ERRORS):
        context = detail.get("ctx", {})
        errors.append(_field_error(detail["type"], detail["loc"], detail["msg"], context, detail["input"]))
    return invalid(errors)


def _is_own_error(detail: ErrorDetails) -> bool:
    """Return False for a list that pydantic calls too short only because its items are invalid."""
    return detail["type"] != "too_short" or len(detail["input"]) < detail["ctx"]["min_length"]


def _reject_duplicate_keys(body: bytes) -> None:
    """Raise ``Problem`` (400) if a JSON object repeats a key, because parsers drop all but one of its values (RFC 8259,
    section 4)."""
    # A key that is dropped takes its colon with it, and only an escape can add one. Counting is the faster test.
    try:
        if rb"\u003" not in body and _encode_json(msgspec.json.decode(body)).count(b":") == body.count(b":"):
            return
    except msgspec.MsgspecError:
        pass  # such as NaN

    def check(pairs: list[tuple[str, Any]]) -> None:
        if len(dict(pairs)) < len(pairs):
            counts = Counter(name for name, _ in pairs)
            name = next(name for name, count in counts.items() if count > 1)
            raise Problem(problems.MALFORMED_JSON, f"The key {name[:64]!r} appears twice: send it once.")

    json.loads(body, object_pairs_hook=check)


def _field_error(type_: str, loc: tuple[int | str, ...], msg: str, ctx: dict[str, Any], value: Any) -> tuple[str, str]:
    """Convert a pydantic error to (field, message); the message gives the limit and the actual size."""
    field = ".".join(str(part)[:64] for part in loc) or "body"
    if type_ == "string_too_long":
        rule = f"at most {ctx['max_length']:,} characters are allowed, this has {len(value):,}"
        return field, f"{rule}. {LONG_TEXT_ADVICE}" if loc[-1] == "text" else rule
    if type_ == "string_too_short":
        return field, f"at least {ctx['min_length']:,} characters are needed, this has {len(value):,}"
    if type_ == "too_short":
        return field, f"at least {ctx['min_length']:,} are needed, this has {len(value):,}"
    if type_ == "too_long":
        return field, f"at most {ctx['max_length']:,} are allowed, this has {len(value):,}"
    if type_ == "string_pattern_mismatch":
        return field, PATTERN_ERRORS[ctx["pattern"]]
    if type_ == "missing":
        return field, "missing"
    if type_ == "extra_forbidden" and (loc[0], loc[-1]) == ("messages", "files"):
        return field, "a batch takes no files; send this message with PUT /v1/chats/<chat>/messages/<txn_id>"
    if type_ == "extra_forbidden":
        return field, "unknown field; remove it"
    if type_ == "model_type":
        return field, "a JSON object is needed"
    return field, msg[0].lower() + msg[1:]


def _malformed_json(body: bytes, model: type[BaseModel], error: str) -> Problem:
    """Return the HTTP error for an unparsable JSON body: 400 with the position, or 422 for an unpaired surrogate."""
    try:
        value = json.loads(body.decode("utf-8"))
    except ValueError, RecursionError:
        value = None
    if isinstance(value, dict) and (surrogate := next(_lone_surrogates(value), None)):
        field, at, code = surrogate
        return invalid([(field, f"half of a surrogate pair, \\u{code:04x}, at character {at}: not a valid character")])

    fields = ", ".join(f'"{name}": ...' for name in model.model_fields)
    hint = f"send an object like {{{fields}}}"
    if not body:
        return Problem(problems.MALFORMED_JSON, f"The body is empty: {hint}.")
    return Problem(problems.MALFORMED_JSON, f"The body is not JSON: {error}; {hint}.")


def _lone_surrogates(value: Any, field: str = "", levels: int = BODY_MAX_DEPTH) -> Iterator[tuple[str, int, int]]:
    """Yield (field, position, code point) for each key or string that contains a lone surrogate."""
    if isinstance(value, str):
        surrogate = _LONE_SURROGATE.search(value)
        if surrogate is not None:
            yield field or "body", surrogate.start(), ord(surrogate.group())
    elif levels and isinstance(value, dict):
        for name, item in value.items():
            yield from _lone_surrogates(name, field)
            yield from _lone_surrogates(item, f"{field}.{name}".lstrip("."), levels - 1)
    elif levels and isinstance(value, list) and field:
        for at, item in enumerate(value):
            yield from _lone_surrogates(item, f"{field}.{at}", levels - 1)


def _encoding_error(body: bytes, head: Head) -> str | None:
    """Describe the encoding error in an unparsable body, or return None if it is valid UTF-8.

    The bytes take precedence over the headers: ``charset`` has no meaning for JSON (RFC 8259, section 8.1), and many
    clients send a wrong one.
    """
    declared = head.value_of("Content-Encoding", "identity").strip().lower()
    compression = next((name for start, name in COMPRESSIONS.items() if body.startswith(start)), declared)
    if compression != "identity":
        return f"it is compressed ({compression[:64]}): send it uncompressed, without Content-Encoding"

    encoding = json.detect_encoding(body)
    if not encoding.startswith("utf-8"):
        return f"it is in {encoding[:6].upper()}: send it in UTF-8"  # the name without its byte order

    try:
        body.decode("utf-8")
    except UnicodeDecodeError as error:
        media_type = head.value_of("Content-Type", "")
        note = f" (Content-Type: {media_type[:64]})" if "charset" in media_type.lower() else ""
        return f"its byte {error.start + 1:,}, 0x{body[error.start]:02X}, is not UTF-8{note}: send it in UTF-8"
    return None
