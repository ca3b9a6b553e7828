"""Calls an application as a server would, and checks every response against the API's description.

Theory of operation
-------------------
``call`` speaks ASGI to the application, without a server or a network. Before it hands back a response it looks the
operation up in ``/v1/openapi.json``'s source table: a status that is not described, a body that does not fit its model
or an error that is no problem fails the test that provoked it. So each test of this room is a test of the OpenAPI
document.
"""

import json
from typing import NamedTuple

from pydantic import TypeAdapter, ValidationError

from telegraft.impl.api import schemas
from telegraft.impl.api.dispatcher import ROUTES
from telegraft.impl.http import header_formats
from telegraft.impl.http.problems import HEADERS, KINDS

UNIVERSAL_STATUSES = {403, 404, 405}
"""What is answered for anything that is no operation: 403 to a page of another site, the others by the router."""


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self):
        return json.loads(self.body)


class NotDescribed(AssertionError):
    """The application answered something that the OpenAPI document of the API does not allow."""


async def call(app, method, path, body=b"", *, user="7", headers=None, receive=None):
    """One request; None where it is not answered. ``path`` is decoded already, as servers give it, and may end in a
    query. ``body`` may be chunks; ``receive`` gives ASGI's own messages in its place."""
    path, _, query = path.partition("?")
    named = [(k.lower(), v) for k, v in (headers or {}).items()]
    if user is not None:
        named.append((header_formats.USER_HEADER.lower(), user))
    scope = {
        "type": "http",
        "asgi": {"version": "3.0"},
        "http_version": "1.1",
        "method": method,
        "scheme": "http",
        "path": path,
        "raw_path": path.encode("utf-8", "replace"),
        "query_string": query.encode("ascii"),
        "root_path": "",
        "headers": [(k.encode("latin-1"), v.encode("latin-1")) for k, v in named],
        "client": ("127.0.0.1", 1),
        "server": ("127.0.0.1", 2),
    }
    chunks = [body] if isinstance(body, bytes) else list(body)
    incoming = [
        {"type": "http.request", "body": chunk, "more_body": i < len(chunks) - 1} for i, chunk in enumerate(chunks)
    ]
    sent = []

    async def received():
        return incoming.pop(0) if incoming else {"type": "http.disconnect"}

    async def send(message):
        sent.append(message)

    await app(scope, receive or received, send)
    if not sent:
        return None
    start = sent[0]
    answer = Answer(
        start["status"],
        {name.decode(): value.decode("latin-1") for name, value in start["headers"]},
        b"".join(message.get("body", b"") for message in sent[1:]),
    )
    if method != "HEAD":
        check_described(operation_of(scope), answer)
    return answer


def operation_of(scope):
    """The row of the table for a request, None where there is none."""
    return ROUTES.find(scope["path"]).operations.get(scope["method"])


def check_described(operation, answer):
    """Raises ``NotDescribed`` for a response that a reader of the OpenAPI document could not expect."""
    if answer.status >= 400:
        _check_problem(operation, answer)
    elif answer.status == 304:
        if (operation and not operation.has_etag) or answer.body or "etag" not in answer.headers:
            raise NotDescribed("304 is for operations with an ETag, and has no body")
    elif operation is not None:
        if answer.status != operation.status and not (operation.has_ranges and answer.status == 206):
            raise NotDescribed(f"{operation.endpoint} is described to answer {operation.status}, not {answer.status}")
        found = answer.headers.get("content-type", "").partition(";")[0]
        if found != operation.media_type:
            raise NotDescribed(f"{operation.endpoint} is described to answer {operation.media_type}, not {found}")
        if not operation.responses:
            return
        errors = []
        for model in operation.responses:
            try:
                TypeAdapter(model).validate_json(answer.body, strict=True)
                return
            except ValidationError as error:
                errors.append(error)
        raise NotDescribed(f"{operation.endpoint}: {answer.body!r} fits none of its models: {errors}")


def _check_problem(operation, answer):
    if answer.headers.get("content-type") != header_formats.PROBLEM_MEDIA_TYPE:
        raise NotDescribed(f"{answer.status} is no problem but {answer.headers.get('content-type')}")
    problem = schemas.ProblemDetails.model_validate_json(answer.body)
    if problem.status != answer.status or not problem.detail:
        raise NotDescribed(f"the problem says {problem.status}, the response {answer.status}")
    needed = {name.lower() for name in HEADERS.get(answer.status, ["Allow"] if answer.status == 405 else [])}
    if missing := needed - answer.headers.keys():
        raise NotDescribed(f"{answer.status} comes without {missing}")
    kinds = [kind for kind in KINDS if kind.type == problem.type]
    if [kind.status for kind in kinds] != [answer.status]:
        raise NotDescribed(f"{problem.type} is no known problem for {answer.status}")
    if operation is None:
        if answer.status not in UNIVERSAL_STATUSES:
            raise NotDescribed(f"{answer.status} for something that is no operation")
    elif kinds[0] not in operation.problems:
        file = operation.function.__module__.removeprefix("telegraft.").replace(".", "/") + ".py"
        raise NotDescribed(f"{file}: add {problem.type} to the problems of {operation.endpoint}")
