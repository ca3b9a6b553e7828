"""Generates valid and invalid HTTP requests for every operation, from a fixed seed."""

import json
import zlib
from dataclasses import dataclass, field, replace
from random import Random

from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.tests.fake_service import STATUS, WEBHOOK_TOKEN
from telegraft.impl.api.tests.minimal_requests import minimal_request
from telegraft.impl.http.header_formats import token_of

SECRET = "s" * 43
TOKEN = token_of(3, SECRET)
BEARER = f"Authorization: Bearer {TOKEN}"

FREQUENT = ("send", "read", "send_many", "move_marker", "timeline", "socket")
"""The operations that get every single change. The others get a sample."""

OTHER_TARGETS = ("/", "/page/none.js", "/page/faults.json", "/v1", "*", "/v1/users/me/chat", "/v1/webhooks/tgs_1/x")


@dataclass(frozen=True)
class Case:
    method: str
    path: str
    query: str = ""
    body: bytes = b""
    credentials: tuple[str, ...] = ()
    headers: tuple[str, ...] = ()
    version: str = "1.1"
    framing: str = "whole"
    conditions: frozenset[str] = field(default_factory=frozenset)  # of the server

    def pieces(self):
        """Return the request's bytes, in the pieces in which they arrive."""
        body = self.body
        lines = ["Host: test", *self.credentials, *self.headers]
        if self.framing == "chunked":
            lines.append("Transfer-Encoding: chunked")
            body = b"".join(b"%x\r\n%b\r\n" % (len(part), part) for part in (body[:3], body[3:]) if part)
            body += b"0\r\n\r\n"
        elif self.framing == "bad chunk":
            lines.append("Transfer-Encoding: chunked")
            body = b"zz\r\n"
        elif length := len(body) + {"unfinished": 5, "huge": 2**21}.get(self.framing, 0):
            lines.append(f"Content-Length: {length}")

        target = f"{self.path}?{self.query}" if self.query else self.path
        head = "\r\n".join([f"{self.method} {target} HTTP/{self.version}", *lines, "", ""]).encode("latin-1")
        return [head, body] if self.framing == "split" else [head + body]


CREDENTIALS = [
    (),
    (BEARER,),
    (BEARER, BEARER),
    (BEARER, "Telegraft-User: x"),
    (f"authorization:bEARER  {TOKEN}",),
    (f"Authorization: Bearer {WEBHOOK_TOKEN}",),
    (f"Authorization: Bearer {token_of(3, 'x' * 43)}",),
    (f"Authorization: Bearer {token_of(5, SECRET)}",),
    ("Authorization: Basic YTpi", "Telegraft-User: 7"),
    ("Authorization:", "Telegraft-User: 7"),
    (f"Sec-WebSocket-Protocol: telegraft, telegraft.bearer.{TOKEN}",),
    (f"Sec-WebSocket-Protocol: telegraft.bearer.{TOKEN}", "Authorization: x"),
    ("Telegraft-User: 7", "Telegraft-User: 7"),
    *((f"Telegraft-User: {value}",) for value in ("8", "", "07", "7,7", "\xb2", 2**63)),
]

ORIGINS = ("http://test", "http://test:81", "https://a.test", "http://a.test", "https://allowed.test", "null")
SITES = ("same-origin", "cross-site")
HEADERS = [
    *((f"Origin: {origin}",) for origin in (*ORIGINS, STATUS.leader_url, "http://localhost:8102", "")),
    *((f"Origin: {origin}", f"Sec-Fetch-Site: {site}") for origin in (*ORIGINS, STATUS.url) for site in SITES),
    *((f"Sec-Fetch-Site: {site}",) for site in (*SITES, "none", "same-site")),
    (f"Origin: {STATUS.url}", "Origin: http://a.test"),
    *((f"{name}: {tag}",) for name in ("If-Match", "If-None-Match") for tag in ("*", '"a"', "", "TAG", '"a", W/TAG')),
    ('If-None-Match: "a"', "if-none-match: TAG"),
    *((f"{name}: {value}",) for name in ("X-Request-Id", "Idempotency-Key") for value in ("k", "a b", "", "~" * 129)),
    ("X-Request-Id: \xe9", "x-request-id: second"),
    ("Idempotency-Key: a", "IDEMPOTENCY-KEY: b"),
    ("idempotency-key:  k ",),
    *((f"Content-Length:{value}",) for value in ("0", " 0", " 13", " +13", " 1_3", " " + "0" * 21)),
    *((line,) for line in ("Via: 1.1 a", "X-Forwarded-For: 10.0.0.1", "Content-Encoding: br", "Connection: close")),
    *((line,) for line in ("Host: b", "Last-Event-ID: 0", "Last-Event-ID: x", "X : y", "Cookie: " + "c" * 3000)),
    ("Accept: a", "Accept: b"),
    ("Content-Type: text/plain; charset=latin-1",),
]

PATH_EDITS = [
    *(("/v1", new) for new in ("/v%31", "//v1", "/V1", "v1", "http://test/v1", "HTTPS://a.test/v1", "%2Fv1")),
    *(("/9", new) for new in ("/09", "/%39", "/", "/x", "/me", f"/{2**63}", f"/{2**63 - 1}", "/9%2F9")),
    *(("/1", new) for new in ("/", "/a/b//c/d/e/f/g/h", "/%25%3F", "/" + "t" * 129)),
    ("/8", "/me"),
]
PATH_ENDS = ("/", "%0A", "%20", "%C3%A9", "%FF", "%", "/x", "?", "#a")
QUERIES = ("x=1", "&", "=", "limit=1&limit=2", "%6cimit=%32", "limit", "after=1&before=3", "limit=0&after=x", "a;b")
QUERY_VALUES = ("0", "2", "02", "250", "251", "-1", "", "a+b", "1,2", "stale", "lease", "true", str(2**63))

BODIES = [b"", b"{}", b" null\n", b"[]", b"{", b'{"x":1}', b'{"text":"\xe9"}', b"payload=%7B%22text%22%3A%22a%22%7D"]
FIELD_VALUES = [
    *rb'null true 0 2 2.0 1e1 NaN 9223372036854775808 "" "2" "@ann:" "\ud800" "\\" "\":\u003a" {"a":1,"a":2}'.split(),
    b'"%b"' % (rb"\ud83d\ude00" * 4000),
    b'"%b"' % (b"x" * 4001),
]
BODY_EDITS = [
    lambda body: b"\xef\xbb\xbf" + body,
    lambda body: body.decode("latin-1").encode("utf-16"),
    lambda body: zlib.compress(body, 0, wbits=31),  # gzip, whose own module's header depends on the Python version
    lambda body: body[:-1] + b"," + body[1:],
    lambda body: body.replace(b'"text"', rb'"t\u0065xt" : "\\", "text"'),
    lambda body: body.replace(b'"k"', rb'"k", "text": "\u003A"'),
    *(lambda body, size=size: body.ljust(size) for size in (2**16, 2**16 + 1, 2**17 + 1, 300_000)),
]
REMARKS = [
    json.dumps({"text": text, "kind": kind, "about": 2}).encode()
    for kind in ("text", "reply", "edit", "react", "delete")
    for text in (" e\u0301 ", "a: " * 20)
]

CONDITIONS = ("not done", "unknown", "bug", "not-a-member", "session-ended", "no quota", "no leader")


def _setting(name, values):
    return [lambda case, value=value: replace(case, **{name: value}) for value in values]


def _editing(name, edit, values):
    return [lambda case, value=value: replace(case, **{name: edit(getattr(case, name), value)}) for value in values]


def _preflight(origin):
    headers = (f"Origin: {origin}", "Access-Control-Request-Method: PUT")
    return lambda case: replace(case, method="OPTIONS", headers=case.headers + headers)


def _changes(queries, bodies):
    """Return the functions that change a case, grouped by the part that they change."""
    return [
        _setting("credentials", CREDENTIALS),
        _editing("headers", tuple.__add__, HEADERS),
        _editing("path", lambda path, edit: path.replace(*edit), PATH_EDITS) + _editing("path", str.__add__, PATH_ENDS),
        _editing("query", lambda query, more: f"{query}&{more}".removeprefix("&"), [*QUERIES, *queries]),
        _setting("body", [*BODIES, *bodies]) + _editing("body", lambda body, edit: edit(body), BODY_EDITS),
        _setting("method", ("HEAD", "OPTIONS", "GET", "PUT", "POST", "DELETE", "get"))
        + [_preflight(origin) for origin in (STATUS.url, "https://allowed.test")],
        _setting("framing", ("chunked", "split", "unfinished", "huge", "bad chunk")) + _setting("version", ["1.0"]),
        _editing("conditions", lambda conditions, more: conditions | {more}, CONDITIONS),
    ]


def _variations(name, valid, queries=(), bodies=()):
    """Yield a valid case, and cases with one or several changes."""
    random = Random(name)
    groups = _changes(queries, bodies)
    with_token = replace(valid, credentials=(BEARER,))
    yield valid
    yield with_token
    yield replace(valid, method="HEAD")

    for group in groups:
        for change in group if name in FREQUENT else random.sample(group, 2):
            yield change(random.choice((valid, with_token)))

    for _ in range(100 if name in FREQUENT else 8):
        case = random.choice((valid, with_token))
        for group in random.sample(groups, random.randint(2, 4)):
            case = random.choice(group)(case)
        yield case


def _bodies(operation, valid):
    for name in operation.request.model_fields if operation.request else ():
        template = json.dumps(json.loads(valid) | {name: "VALUE"}).encode()
        for value in FIELD_VALUES:
            yield template.replace(b'"VALUE"', value)
    if operation.endpoint == "send":
        yield from REMARKS


def generate(user_id):
    """Yield the name of each operation or other target, and its cases. The first case is the unchanged request."""
    credentials = (f"Telegraft-User: {user_id}",)
    for operation in OPERATIONS:
        target, body, named = minimal_request(operation, 8, 9)
        path, _, query = target.partition("?")
        if operation.is_webhook:
            body = b'{"text": "k"}'
        headers = tuple(f"{name}: {value}" for name, value in named.items() if name not in ("Host", "Content-Length"))
        valid = Case(operation.method, path, query, body, credentials, headers)
        queries = [f"{name}={value}" for name in operation.query_names for value in QUERY_VALUES]
        yield operation.endpoint, _variations(operation.endpoint, valid, queries, list(_bodies(operation, body)))

    for target in OTHER_TARGETS:
        yield target, _variations(target, Case("GET", target, credentials=credentials))
