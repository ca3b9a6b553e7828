"""Classifies an attempt by its HTTP response or transport error.

Only the first two outcomes end a call::

    REPLY      the state machine replied, possibly with a rejection
    INVALID    the server refused the request as invalid
    NOT_DONE   the attempt had no effect: there was no connection, the port requires HTTPS, or a 503 with
               Telegraft's own problem type
    UNKNOWN    the attempt may have had an effect, or may have one later

Any doubtful case is UNKNOWN, such as a 503 from a proxy, a malformed response, or a connection that broke after the
first byte was sent.
"""

import enum
import json
from typing import Any, NamedTuple

import httpx2
import msgspec

from telegraft.impl.chat.commands import Rejected
from telegraft.impl.client.http.connections import USE_HTTPS, describe_failure, needs_https
from telegraft.impl.client.requests import Request
from telegraft.impl.http import header_formats
from telegraft.impl.node.reasons import EARLIER_RELEASE

NOTHING_SENT = (httpx2.ConnectError, httpx2.ConnectTimeout, httpx2.PoolTimeout, httpx2.UnsupportedProtocol)
"""The HTTP library's exceptions that occur before the first byte of a request is sent."""

RETRYABLE_STATUSES = (408, 429)
"""The 4xx statuses for a temporary condition; the server did not execute the request."""


class AttemptOutcome(enum.Enum):
    REPLY = "reply"
    INVALID = "invalid"
    NOT_DONE = "not-done"
    UNKNOWN = "unknown"


class Attempt(NamedTuple):
    """The result of one HTTP request to one node. ``reason`` is a stable error code and ``detail`` an error message.
    Both are empty if the state machine replied, except that a rejection has a ``detail``."""

    outcome: AttemptOutcome
    reason: str = ""
    detail: str = ""
    value: Any = None  # for REPLY: the decoded body, or Rejected
    status: int = 0  # for INVALID
    problem: dict[str, Any] | None = None  # for INVALID
    wait_s: int = 0  # for NOT_DONE: seconds from Retry-After; 0 without that header
    follows_unknown: bool = False  # for REPLY: an earlier attempt of the same call may have been applied
    timed_out: bool = False  # the client stopped waiting
    needs_https: bool = False  # for NOT_DONE: the URL is at fault; ``status`` and ``problem`` are set
    was_connecting: bool = False  # it failed before the request was sent

    def of_query(self) -> Attempt:
        """Return this attempt with an UNKNOWN outcome changed to NOT_DONE, because a query never changes anything."""
        return self._replace(outcome=AttemptOutcome.NOT_DONE) if self.outcome is AttemptOutcome.UNKNOWN else self


def of_response(request: Request, status: int, body: bytes) -> Attempt:
    """Return the outcome of an HTTP request (replied, invalid, not done or unknown), judged by its response."""
    if 200 <= status < 300:
        try:
            return Attempt(AttemptOutcome.REPLY, value=request.decode(body))
        except (ValueError, msgspec.MsgspecError) as error:
            return Attempt(AttemptOutcome.UNKNOWN, "failed", f"malformed {status} response: {error}")
    problem = _problem(body)
    if needs_https(status, body):
        problem["detail"] = USE_HTTPS
        return Attempt(AttemptOutcome.NOT_DONE, "unreachable", USE_HTTPS, None, status, problem, needs_https=True)
    if request.is_new_route and problem.get("type") == header_formats.PROBLEM_PREFIX + "not-found":
        detail = "the node lacks this route: check its URL, or upgrade it if it runs an earlier release"
        return Attempt(AttemptOutcome.NOT_DONE, EARLIER_RELEASE, detail)
    if status == 416 and "Range" in request.headers:
        return Attempt(AttemptOutcome.REPLY, detail=str(problem.get("detail", "")), value=Rejected("wrong-chunk", 0))
    return of_problem(status, problem)


def of_problem(status: int, problem: dict[str, Any]) -> Attempt:
    """Return the outcome of an HTTP request that got an error response with these problem details (possibly empty)."""
    type_ = problem.get("type")
    reason = problem.get("reason")
    as_of = problem.get("as_of")
    detail = str(problem.get("detail", f"the server returned {status} without details"))
    if 400 <= status < 500:
        if isinstance(reason, str) and isinstance(as_of, int):
            return Attempt(AttemptOutcome.REPLY, detail=str(problem.get("detail", "")), value=Rejected(reason, as_of))
        if status in RETRYABLE_STATUSES:
            detail = f"{problem['title']}. {detail}" if "title" in problem else detail  # the title names the limit
            return Attempt(AttemptOutcome.NOT_DONE, "overloaded" if status == 429 else "timeout", detail)
        return Attempt(AttemptOutcome.INVALID, detail=detail, status=status, problem=problem)
    if status == 503 and type_ == header_formats.NOT_DONE:
        return Attempt(AttemptOutcome.NOT_DONE, reason if isinstance(reason, str) else "failed", detail)
    return Attempt(AttemptOutcome.UNKNOWN, "timeout" if type_ == header_formats.OUTCOME_UNKNOWN else "failed", detail)


def of_error(error: httpx2.RequestError) -> Attempt:
    """Return the outcome (not done or unknown) of an HTTP request that failed without a complete response."""
    detail = describe_failure(error)
    timed_out = isinstance(error, httpx2.TimeoutException)
    if isinstance(error, NOTHING_SENT):
        return Attempt(AttemptOutcome.NOT_DONE, "unreachable", detail, timed_out=timed_out, was_connecting=True)
    return Attempt(AttemptOutcome.UNKNOWN, "timeout" if timed_out else "connection-lost", detail, timed_out=timed_out)


def of_timeout(timeout_s: float) -> Attempt:
    """Return the outcome of an HTTP request that timed out: UNKNOWN, because it may have reached the node."""
    return Attempt(AttemptOutcome.UNKNOWN, "timeout", f"no response within {timeout_s:g} s", timed_out=True)


def _problem(body: bytes) -> dict[str, Any]:
    """Parse a body as RFC 9457 problem details. Return an empty dict if it is not a JSON object."""
    try:
        problem = json.loads(body)
    except ValueError, RecursionError:
        return {}
    return problem if isinstance(problem, dict) else {}
