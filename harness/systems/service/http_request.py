"""Builds the request of an operation in ``[http]``. Each value is escaped for its place, so it never becomes syntax.

In a body or a header, only the names in ``VARIABLES`` are replaced, since JSON APIs have words such as "$set".
"""

import html
import json
import re
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from string import Template, punctuation
from typing import Any, NamedTuple, NoReturn
from urllib.parse import quote

from telegraft.harness.systems.service.variables import DOLLAR, OPERATION_VARIABLES

VARIABLES = tuple(OPERATION_VARIABLES)

JSON = "application/json"
FORM = "application/x-www-form-urlencoded"
TEXT = "text/plain; charset=utf-8"

JSON_STRING = re.compile(r'("(?:\\.|[^"\\])*")')
FORM_START = re.compile(r"[\w.%$\[\]{}-]+=")
HEADER_NAME = re.compile(r"[\w!#%&'*+.^`|~-]+", re.ASCII)
HEADER_VALUE = re.compile(r"[\t -~]*")

REFUSED_HEADERS = {
    "content-length": "the harness sets the length of the body",
    "transfer-encoding": "the harness sets the length of the body",
    "accept-encoding": "the harness does not decompress responses",
    "expect": "the harness sends the body at once",
}


class HttpRequest(NamedTuple):
    method: str
    path: str
    headers: dict[str, str]
    body: bytes | None


def request_values(f: str, key: Any, value: Any) -> dict[str, Any]:
    """Return the values of the variables for an operation."""
    if f == "transfer":
        return dict(value)
    old, new = value if f == "cas" else (None, value)
    return {"key": key, "old": old, "value": new}


def body_text(body: object) -> object:
    """Convert a TOML table or array to a JSON body. Raises ``ValueError``."""
    return _as_json(body) if isinstance(body, dict | list) else body


def _as_json(part: object) -> str:
    if isinstance(part, dict):
        return "{" + ", ".join(f"{json.dumps(name)}: {_as_json(value)}" for name, value in part.items()) + "}"
    if isinstance(part, list):
        return "[" + ", ".join(map(_as_json, part)) + "]"
    if any(part in (f"${name}", f"${{{name}}}") for name in VARIABLES):
        return str(part)  # TOML needs the quotes, but a number must stay a number
    if not isinstance(part, str | int | float):
        raise ValueError(f"JSON has no dates or times; put {part} in quotes")
    return json.dumps(part)


class RequestTemplate:
    """``request`` is a method and a path."""

    def __init__(self, request: str, headers: Mapping[str, str], body: str | None) -> None:
        self._request = request
        self._headers = headers
        self._body = body

        begins_as_json = (body or "").lstrip().startswith(("{", "["))
        self._default_type = TEXT
        if begins_as_json:
            self._default_type = JSON
        elif FORM_START.match(body or ""):
            self._default_type = FORM

        declared = (value for name, value in headers.items() if name.lower() == "content-type")
        self._media_type = next(declared, self._default_type).partition(";")[0].strip().lower()
        self._is_json = begins_as_json or self._media_type.endswith(("/json", "+json"))

    def uses_exactly(self, variables: tuple[str, ...]) -> bool:
        """Return whether the path, the headers and the body together have these variables and no others."""
        line = _template(self._request)
        used = set(line.get_identifiers())
        for text in (*self._headers.values(), self._body or ""):
            used.update(name for name in _template(text).get_identifiers() if name in VARIABLES)
        return line.is_valid() and used == set(variables)

    def unreplaced_in_headers(self) -> list[str]:
        names = (name for text in self._headers.values() for name in _template(text).get_identifiers())
        return [f"${name}" for name in names if name not in VARIABLES]

    def mistakes(self, f: str) -> Iterator[tuple[str, str]]:
        """Yield the key and the description of each mistake in the headers and the body of the operation ``f``."""
        names = [name.lower() for name in self._headers]
        for name, value in self._headers.items():
            if not HEADER_NAME.fullmatch(name):
                yield "headers", f"{name!r} is not the name of a header"
            elif reason := REFUSED_HEADERS.get(name.lower()):
                yield "headers", f"remove {name}, because {reason}"
            elif names.count(name.lower()) > 1:
                yield "headers", f"{name} is given twice"
            elif not HEADER_VALUE.fullmatch(value):
                yield "headers", f"the value of {name} must be one line of ASCII text"

        for values in _examples(f) if self._body and self._is_json else ():
            example = self._filled_body(values)
            try:
                json.loads(example, parse_constant=_reject_constant)
            except ValueError as error:
                reason = error.msg if isinstance(error, json.JSONDecodeError) else str(error)
                yield "body", f"it is not valid JSON ({reason}). With values, it would be {' '.join(example.split())}"

    def fill(self, values: Mapping[str, Any]) -> HttpRequest:
        method, path = _replace(self._request, values, _for_url).split()

        headers = {"Content-Type": self._default_type} if self._body else {}
        for name, text in self._headers.items():
            replaces_default = name.lower() in ("host", "content-type")
            headers[name.title() if replaces_default else name] = _replace(text, values, _for_url)

        if self._body is None and method in ("GET", "HEAD"):
            return HttpRequest(method, path, headers, None)
        return HttpRequest(method, path, headers, self._filled_body(values).encode())

    def _filled_body(self, values: Mapping[str, Any]) -> str:
        body = self._body or ""
        if self._is_json:
            parts = JSON_STRING.split(body)
            return "".join(_replace(part, values, _for_string if part[:1] == '"' else json.dumps) for part in parts)
        if self._media_type == FORM:
            # The line break that ends a multi-line string must not become part of the last value.
            return quote(_replace(body.strip(), values, _for_url), safe=punctuation)
        return _replace(body, values, _for_xml if self._media_type.endswith("xml") else str)


def _examples(f: str) -> Iterator[dict[str, Any]]:
    """Yield values of each type that the variables can have."""
    for either in ("a", 7):
        value = {"put": "a", "cas": either}.get(f, 7)
        yield {"key": "k", "value": value, "old": value, "from": either, "to": either, "amount": 7}


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}")


@cache
def _template(text: str) -> Template:
    """Both ``$$`` and the escape of the file's other keys give a dollar sign."""
    return Template("$$".join(part.replace(DOLLAR, "$$") for part in text.split("$$")))


def _replace(text: str, values: Mapping[str, Any], escape: Callable[[Any], str]) -> str:
    if "$" not in text:
        return text
    return _template(text).safe_substitute({name: escape(value) for name, value in values.items()})


def _for_url(value: Any) -> str:
    return quote(str(value), safe="")


def _for_string(value: Any) -> str:
    return json.dumps(str(value))[1:-1]


def _for_xml(value: Any) -> str:
    return html.escape(str(value))
