"""Downloads an export, and detects whether it is complete."""

import json
from typing import BinaryIO

import httpx2

from telegraft.impl.chat.commands import Rejected
from telegraft.impl.client.attempts import outcomes
from telegraft.impl.client.errors import NotDone, RequestRejected
from telegraft.impl.client.http.exchange import HttpResponse


async def write_export(file: BinaryIO, response: HttpResponse) -> int:
    """Write an export to ``file`` in whole lines, and return the number of records before ``end``. If it is cut off,
    raise ``RequestRejected`` for a loss of access, and otherwise ``NotDone``."""
    assert response.stream is not None
    last = rest = b""
    cause = "the response ended early"
    try:
        async for piece in response.stream.aiter_bytes():
            lines, newline, rest = (rest + piece).rpartition(b"\n")
            if newline:
                file.write(lines + newline)
                last = lines.rpartition(b"\n")[2]
    except httpx2.RequestError as error:
        cause = outcomes.of_error(error).detail
    if last.startswith(b'{"type":"end",'):
        return int(json.loads(last)["records"])
    reason = "connection-lost"
    if last.startswith(b'{"type":"error",'):
        problem = json.loads(last)["problem"]
        failure = outcomes.of_problem(problem["status"], problem)
        if isinstance(failure.value, Rejected):
            raise RequestRejected(failure.value, attempts=1, node=0, detail=failure.detail)
        reason = failure.reason
        cause = failure.detail
    raise NotDone(reason, f"the export is incomplete ({cause}); start it again", attempts=1, node=0)
