"""An HTTP transport that plays one scripted step per attempt, in virtual time."""

import json
from collections.abc import Callable
from typing import NamedTuple

import httpx2
import trio

Step = Callable[[httpx2.Request], httpx2.Response | Exception | float]
"""What happens to a request: a response, an error, or as many seconds without a response (then a broken connection)."""


class Seen(NamedTuple):
    """One attempt, as it reached the network."""

    at_s: float
    node: str  # scheme, host and port
    method: str
    target: str  # path and query as sent
    headers: dict[str, str]
    body: bytes


class ScriptedTransport(httpx2.AsyncBaseTransport):
    """Plays the steps in order, and the last of them for ever."""

    def __init__(self, steps):
        self._steps = list(steps)
        self.seen = []

    async def handle_async_request(self, request):
        body = await request.aread()
        node = f"{request.url.scheme}://{request.url.netloc.decode()}"
        headers = {name.lower(): value for name, value in request.headers.items()}
        target = request.url.raw_path.decode()
        self.seen.append(Seen(trio.current_time(), node, request.method, target, headers, body))
        step = self._steps.pop(0) if len(self._steps) > 1 else self._steps[0]
        result = step(request)
        await trio.lowlevel.checkpoint()
        if isinstance(result, float):
            await trio.sleep(result)
            raise httpx2.ReadError("broken after a long silence")
        if isinstance(result, Exception):
            raise result
        return result


def answers(status, body, node=0, leader=0, url=""):
    """A response, with the headers of a node that knows a leader."""
    headers = {"content-type": "application/json"}
    headers |= {"telegraft-node": str(node)} if node else {}
    headers |= {"telegraft-leader-id": str(leader)} if leader else {}
    headers |= {"telegraft-leader": url} if url else {}
    content = body if isinstance(body, bytes) else json.dumps(body).encode()
    return lambda request: httpx2.Response(status, headers=headers, content=content)


def posted(node=0, leader=0, url=""):
    return answers(201, {"seq": 5, "message_id": "55", "as_of": 5}, node, leader, url)


def problem(status, name, node=0, leader=0, url="", **members):
    body = {"type": f"urn:telegraft:problem:{name}", "title": "", "status": status, "detail": f"about {name}"}
    return answers(status, body | members, node, leader, url)


def not_done(node=0, leader=0, url="", reason="no-leader"):
    return problem(503, "not-done", node, leader, url, reason=reason)


def unknown(node=0, leader=0, url=""):
    return problem(504, "outcome-unknown", node, leader, url)


def fails(error):
    return lambda request: error


def silent():
    """No response for longer than anybody waits."""
    return lambda request: 1e6


REFUSED = fails(httpx2.ConnectError("connection refused"))
LOST = fails(httpx2.ReadError("connection reset"))
