"""The body of a request to a webhook. Senders cannot be changed, so it is read more leniently than other bodies."""

import base64
import codecs
import json
import re
from collections.abc import Iterator
from typing import Any, Final, TypeAlias
from urllib.parse import unquote_to_bytes
from xml.etree import ElementTree

from pydantic import ConfigDict, Field

from telegraft.impl.api.request_body import parse_body
from telegraft.impl.api.schemas import Body
from telegraft.impl.api.slack import charsets
from telegraft.impl.http.parser import Head
from telegraft.impl.http.problems import MALFORMED_JSON, Problem

Pair: TypeAlias = tuple[str, Any]

MAX_FIELDS: Final = 1000
"""The most fields of a form, or tags of an XML document, that are parsed."""

_JSON_FIELDS: Final = ("payload", "payload_json")
_FORM: Final = re.compile(rb"[\w.%+-]+=|(?!\s*\{).*&payload=", re.DOTALL)
_NEXT_FIELD: Final = re.compile(rb"&[^&=]*+=")
_PART_NAME: Final = re.compile(r';[ ]?(name|filename)=(?:"([^"]*)"|([^;\s]*))', re.IGNORECASE)
_BLANK_LINE: Final = re.compile(rb"\r?\n\r?\n")
_APPRISE_TAGS: Final = {"Version": "version", "Subject": "title", "Message": "message", "MessageType": "type"}


class SlackPayload(Body):
    """A message in the format of Slack's incoming webhooks. The values of unknown fields are never posted."""

    model_config = ConfigDict(extra="allow")

    text: str | None = Field(None, description="In Slack's mrkdwn. Not shown if `blocks` repeats it.")
    mrkdwn: Any = Field(None, description="`false` if `text` is plain text.")
    blocks: list[Any] | None = Field(None, description="Block Kit blocks.")
    attachments: list[Any] | None = Field(None, description="Slack's secondary attachments.")


def parse_payload(head: Head, body: bytes) -> dict[str, Any]:
    """Return all fields of a body. Raises ``Problem`` (400 or 422)."""
    content = _strict_json(body.removeprefix(codecs.BOM_UTF8), head.value_of("Content-Type", ""))
    payload: SlackPayload = parse_body(head, content, SlackPayload)
    return vars(payload) | (payload.model_extra or {})  # ``dict(payload)`` would call a field named "keys"


def _strict_json(body: bytes, content_type: str) -> bytes:
    """Convert JSON, a form or Apprise's XML to JSON in UTF-8, without the flaws of JSON that a script has pasted
    together: raw line breaks, repeated keys and halves of surrogate pairs. Raises ``Problem`` (400).

    The content decides the format, not ``Content-Type``, because ``curl -d`` declares any body a form.
    """
    try:
        return json.dumps(_parse(body, content_type), ensure_ascii=False).encode(errors="replace")
    except ValueError, RecursionError:
        return body  # the strict parser says what is wrong


def _parse(body: bytes, content_type: str) -> Any:
    if body.lstrip().startswith(b"--"):
        return _object([*_multipart_fields(body.strip(), content_type)])
    if body.startswith(b"<?xml"):
        return _object([*_xml_fields(charsets.decode(body, content_type))])
    if _FORM.match(body):
        return _object([*_urlencoded_fields(body, content_type)])
    return _json(body, content_type)


def _json(data: bytes, content_type: str) -> Any:
    # A decimal stays as it was written: 1.10 may be a version, and converting large exponents is slow.
    return json.loads(charsets.decode(data, content_type), strict=False, parse_float=str, object_pairs_hook=_object)


def _object(pairs: list[Pair]) -> dict[str, Any]:
    """Build an object. A repeated key gets its last value, and the others go under the key followed by a space."""
    fields = dict(pairs)
    if len(fields) == len(pairs):
        return fields

    replaced: dict[str, list[Any]] = {}
    for key, value in pairs:
        if value != fields[key]:
            replaced.setdefault(f"{key} ", []).append(value)
    return fields | {key: [fields.get(key), *values] for key, values in replaced.items()}


def _urlencoded_fields(body: bytes, content_type: str) -> Iterator[Pair]:
    *first, rest = body.replace(b"+", b" ").split(b"&", MAX_FIELDS)
    last = _NEXT_FIELD.split(rest, maxsplit=1)[0]  # fields past the limit must not become a part of its value

    fields: list[tuple[str, list[bytes]]] = []
    for field in (*first, last):
        name, equals, value = map(unquote_to_bytes, field.partition(b"="))
        if equals:
            fields.append((charsets.decode_or_guess(name, content_type), [value]))
        elif name and fields:  # the text after an ampersand that the sender did not encode
            label, pieces = fields[-1]
            if label not in _JSON_FIELDS:
                pieces.append(name)

    for label, pieces in fields:
        yield from _form_field(label, b"&".join(pieces), content_type)


def _multipart_fields(body: bytes, content_type: str) -> Iterator[Pair]:
    boundary = body.partition(b"\n")[0].rstrip()
    *parts, end = body.removeprefix(boundary).split(b"\n" + boundary, MAX_FIELDS)
    if end != b"--":
        raise Problem(MALFORMED_JSON, f"The form does not end with its boundary, or has over {MAX_FIELDS:,} parts.")

    files = []
    for part in parts:
        blank_line = _BLANK_LINE.search(part)
        if blank_line is None:
            raise Problem(MALFORMED_JSON, "A part of the form lacks the blank line after its headers.")
        headers = charsets.decode_or_guess(part[: blank_line.start()], content_type)
        content = part[blank_line.end() :].removesuffix(b"\r")
        names = {key.lower(): quoted or bare for key, quoted, bare in _PART_NAME.findall(headers)}

        name = names.get("name", "")
        if names.get("filename") and name not in _JSON_FIELDS:
            files.append({"filename": names["filename"], "base64": base64.b64encode(content).decode()})
        else:
            yield from _form_field(name, content, f"{headers};{content_type}")
    if files:
        yield "files", files


def _form_field(name: str, value: bytes, content_type: str) -> list[Pair]:
    """Return a field of a form, or the fields of the JSON in it."""
    if name not in _JSON_FIELDS:
        return [(name, charsets.decode_or_guess(value, content_type))]
    try:
        payload = _json(value, content_type)
    except (ValueError, RecursionError) as error:
        raise Problem(MALFORMED_JSON, f"The form's field {name} is not JSON: {error}.") from None
    return [*payload.items()] if isinstance(payload, dict) else [(name, payload)]


def _xml_fields(document: str) -> Iterator[Pair]:
    if "<!DOCTYPE" in document or document.count("<") > MAX_FIELDS:  # a DOCTYPE's entities could expand without bound
        raise Problem(MALFORMED_JSON, f"The XML has a DOCTYPE, or over {MAX_FIELDS:,} tags: send JSON.")
    try:
        root = ElementTree.fromstring(document)
    except ElementTree.ParseError as error:
        raise Problem(MALFORMED_JSON, f"The body is malformed XML: {error}.") from None

    message = _xml_message(root)
    yield from _attributes(message)
    for element in [*message] or [message]:
        tag = _local_name(element.tag)
        if tag == "Attachments":
            yield "files", [_object([*_attributes(file), ("base64", file.text)]) for file in element]
        elif (element.text or "").strip() or not (len(element) or element.attrib):
            yield _APPRISE_TAGS.get(tag, tag), element.text
        else:
            yield f"{tag}[]", True  # what is nested in a field is not visible, whatever its tag


def _xml_message(root: ElementTree.Element) -> ElementTree.Element:
    """Return the element whose children are the fields. Apprise wraps it in an envelope of SOAP."""
    wrapped = root.find("{*}Body/*") if _local_name(root.tag) == "Envelope" else None
    return root if wrapped is None else wrapped


def _attributes(element: ElementTree.Element) -> list[Pair]:
    return [(_local_name(name), value) for name, value in element.items()]


def _local_name(name: str) -> str:
    return name.rpartition("}")[2]
