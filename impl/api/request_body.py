"""The body of a request: read under two bounds, its size and its time, then validated into a frozen model.

Theory of operation
-------------------
JSON that does not parse is answered 400 with the position; JSON with a wrong value is answered 422 with the field. One
case lies between: an escape like ``\\ud800`` that is half a surrogate pair is well-formed JSON (RFC 8259, section 8.2)
but no Unicode text, and the parser reports it as a syntax error. So a body that does not parse is read a second time,
by a parser that accepts such escapes, to name the field that has one.
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

import trio
from pydantic import BaseModel, ValidationError

from impl.api.body_encodings import encoding_fault
from impl.api.schemas import ID_PATTERN, TXN_PATTERN
from impl.http import problems
from impl.http.limits import (
    ADDRESS_PATTERN,
    BODY_DRAIN_MAX_BYTES,
    BODY_MAX_BYTES,
    BODY_TIMEOUT_S,
    LINE_PATTERN,
    USERNAME_PATTERN,
)
from impl.http.problems import Problem, invalid

if TYPE_CHECKING:
    from pydantic_core import ErrorDetails
    from starlette.requests import Request

Body = TypeVar("Body", bound=BaseModel)

_LENGTH = re.compile(r"[0-9]{1,20}")
_LONE_SURROGATE = re.compile(r"[\ud800-\udfff]")

BODY_LEVELS = 3
"""The depth of objects and lists in a body: an object with a list of objects."""

SAYING_NOTHING = (b"", b"{}", b"null")
"""Bodies, without surrounding space, that are accepted although the request takes none."""

FORMS = {
    USERNAME_PATTERN: "only a-z, 0-9, '.', '_' and '-' are allowed, and the first must be a letter or a digit",
    LINE_PATTERN: "one line is allowed, without line breaks and control characters",
    ADDRESS_PATTERN: "only visible ASCII characters are allowed",
    ID_PATTERN: "a decimal number is needed, as a string",
    TXN_PATTERN: "a transaction id has 1 to 128 visible ASCII characters",
}
"""The rule that each pattern of a field stands for, in words."""


class Disconnected(Exception):
    """The client closed the connection before its request was complete: no answer can be sent."""


async def no_body(request: Request) -> None:
    """Refuse a body if the request takes none. An empty object and ``null`` are accepted: generic clients send them
    with every request. Raises ``Problem`` (400) and ``Disconnected``."""
    try:
        body = await read_body(request)
    except Problem as problem:  # too large or too slow: so there is one
        raise _unexpected_body(problem.detail, problem.headers) from None
    if body.strip(b" \t\r\n") not in SAYING_NOTHING:
        raise _unexpected_body(f"One of {len(body):,} bytes came.")


def _unexpected_body(found: str, headers: Mapping[str, str] | None = None) -> Problem:
    return Problem(
        problems.UNEXPECTED_BODY, f"This request takes no body: send it without one. {found}", headers=headers
    )


async def read_body(request: Request, max_bytes: int = BODY_MAX_BYTES) -> bytes:
    """The whole body, at most ``max_bytes``, without a byte order mark.

    Raises ``Problem`` (413 beyond the cap, 408 beyond ``BODY_TIMEOUT_S``) and ``Disconnected``.
    """
    declared = request.headers.get("Content-Length", "")
    if _LENGTH.fullmatch(declared) and int(declared) > BODY_DRAIN_MAX_BYTES:
        raise _too_large(max_bytes, f"{int(declared):,} bytes")
    body, size_bytes = bytearray(), 0
    with trio.move_on_after(BODY_TIMEOUT_S) as scope:
        while True:
            message = await request.receive()
            if message["type"] == "http.disconnect":
                raise Disconnected
            piece = message.get("body", b"")
            size_bytes += len(piece)
            if size_bytes <= max_bytes:
                body += piece
            if not message.get("more_body", False) or size_bytes > BODY_DRAIN_MAX_BYTES:
                break
    if scope.cancelled_caught:
        raise Problem(
            problems.BODY_TIMEOUT,
            f"{size_bytes:,} bytes came in {BODY_TIMEOUT_S:g} s and the body is not complete; nothing was done.",
            headers={"Connection": "close"},
        )
    if size_bytes > max_bytes:
        raise _too_large(max_bytes, "more")
    return bytes(body).removeprefix(codecs.BOM_UTF8)  # as RFC 8259, section 8.1, allows


def _too_large(max_bytes: int, found: str) -> Problem:
    return Problem(
        problems.BODY_TOO_LARGE,
        f"The body of this request may have {max_bytes:,} bytes, this one has {found}.",
        members={"limit_bytes": max_bytes},
        headers={"Connection": "close"},
    )


async def parse_body(request: Request, model: type[Body], max_bytes: int = BODY_MAX_BYTES) -> Body:
    """The body as a frozen model. Raises what ``read_body`` raises, and ``Problem`` (400 or 422)."""
    body = await read_body(request, max_bytes)
    try:
        parsed = model.model_validate_json(body)
        _refuse_repeated_names(body)
        return parsed
    except ValidationError as error:
        details = error.errors(include_url=False)
    if details[0]["type"] == "json_invalid":
        fault = encoding_fault(body, request.headers) if body else None
        if fault is not None:
            raise Problem(problems.MALFORMED_JSON, f"The body is not JSON: {fault}.")
        raise _not_json(body, model, str(details[0]["ctx"]["error"]))
    raise wrong_fields(details)


def wrong_fields(details: Iterable[ErrorDetails]) -> Problem:
    """The problem (422) with a body of which pydantic tells these ``details``."""
    return invalid(
        [
            _field_error(d["type"], d["loc"], d["msg"], d.get("ctx", {}), d["input"])
            for d in details
            if d["type"] != "too_short" or len(d["input"]) < d["ctx"]["min_length"]  # else the items are at fault
        ]
    )


def _refuse_repeated_names(body: bytes) -> None:
    """Refuse repeated names: one of the values would win silently (RFC 8259, section 4). Raises ``Problem`` (400)."""

    def check(pairs: list[tuple[str, Any]]) -> None:
        names = [name for name, _ in pairs]
        for name in names:
            if names.count(name) > 1:
                raise Problem(problems.MALFORMED_JSON, f"The name {name[:64]!r} is there twice: send it once.")

    json.loads(body, object_pairs_hook=check)


def _field_error(type_: str, loc: tuple[int | str, ...], msg: str, ctx: dict[str, Any], value: Any) -> tuple[str, str]:
    """(field, what is wrong with it), in words that name the bound and what was found."""
    field = ".".join(str(part)[:64] for part in loc) or "body"
    if type_ == "string_too_long":
        return field, f"at most {ctx['max_length']:,} characters are allowed, this has {len(value):,}"
    if type_ == "string_too_short":
        return field, f"at least {ctx['min_length']:,} characters are needed, this has {len(value):,}"
    if type_ == "too_short":
        return field, f"at least {ctx['min_length']:,} are needed, this has {len(value):,}"
    if type_ == "too_long":
        return field, f"at most {ctx['max_length']:,} are allowed, this has {len(value):,}"
    if type_ == "string_pattern_mismatch":
        return field, FORMS[ctx["pattern"]]
    if type_ == "missing":
        return field, "missing"
    if type_ == "extra_forbidden":
        return field, "there is no such field; leave it out"
    if type_ == "model_type":
        return field, "a JSON object is needed"
    return field, msg[0].lower() + msg[1:]


def _not_json(body: bytes, model: type[BaseModel], error: str) -> Problem:
    """400 with the position, or 422 when the only fault is half a surrogate pair."""
    try:
        value = json.loads(body.decode("utf-8"))
    except (ValueError, RecursionError):
        value = None
    for field, at, code in _lone_surrogates(value) if isinstance(value, dict) else ():
        return invalid(
            [(field, f"half of a surrogate pair, \\u{code:04x}, at character {at}: it stands for no character")]
        )
    fields = ", ".join(f'"{name}": ...' for name in model.model_fields)
    hint = f"send an object like {{{fields}}}"
    if not body:
        return Problem(problems.MALFORMED_JSON, f"The body is empty: {hint}.")
    return Problem(problems.MALFORMED_JSON, f"The body is not JSON: {error}; {hint}.")


def _lone_surrogates(value: Any, field: str = "", levels: int = BODY_LEVELS) -> Iterator[tuple[str, int, int]]:
    """(field, position, code) of each half surrogate pair in the strings and names of a JSON object."""
    if isinstance(value, str):
        found = _LONE_SURROGATE.search(value)
        if found is not None:
            yield field or "body", found.start(), ord(found.group())
    elif levels and isinstance(value, dict):
        for name, item in value.items():
            yield from _lone_surrogates(name, field)
            yield from _lone_surrogates(item, f"{field}.{name}".lstrip("."), levels - 1)
    elif levels and isinstance(value, list) and field:
        for at, item in enumerate(value):
            yield from _lone_surrogates(item, f"{field}.{at}", levels - 1)
