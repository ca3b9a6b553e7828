"""Executes operations with the requests of a file's ``[http]`` table."""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

import httpx2

from telegraft.harness.cluster.node import Stops
from telegraft.harness.message import one_line
from telegraft.harness.systems.http_pool import HttpPool
from telegraft.harness.systems.http_response import Response
from telegraft.harness.systems.service.description import HEALTHY, LEADER, HttpOperation
from telegraft.harness.systems.service.http_request import request_values
from telegraft.harness.systems.service.replies import QUOTED_COLUMNS, READS, decoded, parsed
from telegraft.harness.systems.system import NotConnected, NotDone, UnknownOutcome

PAGE_START_COLUMNS = 2000

_MARKUP = re.compile(r"<(script|style)\b.*?(</\1>|$)|<[a-z/!][^>]*>?", re.IGNORECASE | re.DOTALL)

EACH = "*"


@dataclass
class SeenStatuses:
    """The statuses that responses have had, and that the file may have given a wrong meaning."""

    missing: int | None = None  # of the first read that found nothing, which precedes all faults
    error_as_null: int | None = None  # another status in ``null`` that is a server error
    error_as_refusal: int | None = None  # a server error in ``false`` of an update

    def note(self, f: str, operation: HttpOperation, status: int) -> None:
        is_error = status >= HTTPStatus.INTERNAL_SERVER_ERROR
        if status in operation.null:
            self.missing = self.missing or status
            if is_error and status != self.missing:
                self.error_as_null = status
        elif is_error and status in operation.false and f not in (HEALTHY, LEADER):
            self.error_as_refusal = status


class HttpClient:
    """A client of one node. It follows no redirects."""

    def __init__(
        self, operations: Mapping[str, HttpOperation], host: str, port: int, statuses: SeenStatuses, stops: Stops
    ) -> None:
        self.host = host
        self._operations = operations
        self._url = f"http://{host}:{port}"
        self._pool = HttpPool()
        self._statuses = statuses
        self._stops = stops

    async def prepare(self) -> None:
        """Do nothing: the pool connects when it must."""

    async def ask(self, f: str, key: str | None, value: Any) -> Any:
        operation = self._operations[f]
        method, path, headers, body = operation.template.fill(request_values(f, key, value))

        has_stopped = self._stops.watch()
        try:
            response = await self._pool.request(method, self._url, path, headers, body, deadline=math.inf)
        except httpx2.ConnectError as error:
            raise NotConnected(str(error)) from error
        except httpx2.TransportError as error:
            raise UnknownOutcome(str(error)) from error
        if not response.has_length and has_stopped():  # a part of a number is a number too, so parsing cannot tell
            raise UnknownOutcome("the response has no Content-Length, and the stop of its node may have cut it off")
        self._statuses.note(f, operation, response.status)
        return interpret(f, operation, response)

    def close(self) -> None:
        self._pool.close()


def interpret(f: str, operation: HttpOperation, response: Response) -> Any:
    """Return the reply in a response. Raises ``NotDone`` or ``UnknownOutcome``."""
    is_question = f in ("cas", HEALTHY, LEADER)
    if response.status in operation.null:
        return None
    if response.status in operation.false:
        if is_question:
            return False
        raise NotDone(f"status {response.status}")

    text = response.body.decode(errors="replace").strip()
    if not 200 <= response.status < 300:
        raise UnknownOutcome(f"status {response.status} {_quoted(text)}")
    needs_body = f in READS or f == "cas" or operation.equals is not None
    if needs_body and not text and not response.has_length:
        raise UnknownOutcome("the response has no body and no Content-Length, so a crash may have cut it off")

    reply = _field(text, operation.reply) if operation.reply else parsed(text)
    if f in READS:
        return reply

    if operation.equals is not None:
        is_true = parsed(reply) == parsed(operation.equals)
    elif is_question and (operation.reply or not (operation.false or f == HEALTHY)):
        return parsed(reply)  # the status alone does not answer the question
    else:
        is_true = bool(parsed(reply)) if operation.reply else reply is not False
    if not is_true and not is_question:
        raise UnknownOutcome(f"the response is {_quoted(text)}")
    return is_true


def _quoted(body: str) -> str:
    """Return the start of a body, as one line. An HTML page begins with markup, so only its text is quoted."""
    start = one_line(body, PAGE_START_COLUMNS)
    if start.lower().startswith(("<!doctype html", "<html")):
        start = _MARKUP.sub(" ", start).strip() or start
    return one_line(start, QUOTED_COLUMNS)


def _field(text: str, path: str) -> Any:
    try:
        return _select(decoded(text), path.split("."))
    except ValueError, LookupError, TypeError:
        raise UnknownOutcome(f"the response has no `{path}`: {_quoted(text)}") from None


def _select(found: Any, names: list[str]) -> Any:
    """Follow a path. ``*`` takes the rest of it from each record of a list, and gives one flat list."""
    if not names:
        return found
    name, *rest = names
    if name != EACH or isinstance(found, dict):  # a field may have that name
        return _select(found[int(name) if isinstance(found, list) else name], rest)

    if found is None:  # as Go encodes an empty list
        return []
    if not isinstance(found, list):
        raise TypeError("it has no records")
    selected = [_select(record, rest) for record in found]
    return [value for values in selected for value in values] if EACH in rest else selected
