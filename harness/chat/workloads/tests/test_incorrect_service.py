"""From the service's answer over HTTP to the verdict: what the service denies it must not have done."""

import io
from pathlib import Path
from typing import Any

import httpx2
import msgspec
import pytest
import trio
import trio.testing

from telegraft.harness.chat.workloads.client_calls import ServiceCaller
from telegraft.harness.chat.workloads.tests.spec_service import SpecifiedService
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.recorded_calls import RecordedCaller
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.client.client import Client
from telegraft.impl.http import header_formats

DENIED = (503, {"type": header_formats.NOT_DONE, "reason": "no-leader", "detail": "there is no leader"})
CLIENT_ERRORS = (400, {"type": "about:blank", "detail": "the text is too long"})
UNKNOWN = (504, {"type": header_formats.OUTCOME_UNKNOWN, "detail": "no majority answered in time"})


class Lying(httpx2.AsyncBaseTransport):
    """The way to a service that is right, on which every answer to a send becomes another."""

    def __init__(self, said: tuple[int, dict[str, Any]], does_it: bool) -> None:
        self._service = httpx2.ASGITransport(create_app(FakeService(SpecifiedService().carry_out)))
        self._status, self._problem = said
        self._does_it = does_it

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        is_send = b"hello" in await request.aread()
        if not is_send:
            return await self._service.handle_async_request(request)
        if self._does_it:
            await self._service.handle_async_request(request)
        return httpx2.Response(self._status, content=msgspec.json.encode(self._problem))


@pytest.mark.parametrize(
    ("said", "does_it", "recorded", "verdict"),
    [
        (DENIED, True, "fail", "invalid"),
        (DENIED, False, "fail", "valid"),
        (CLIENT_ERRORS, True, "fail", "invalid"),
        (UNKNOWN, True, "info", "valid"),
        (UNKNOWN, False, "info", "valid"),
    ],
)
async def test_service_that_denies_its_own_writes_is_detected(
    said: tuple[int, dict[str, Any]],
    does_it: bool,
    recorded: str,
    verdict: str,
    tmp_path: Path,
    autojump_clock: trio.testing.MockClock,
) -> None:
    stream = io.BytesIO()
    recorder = Recorder(stream, lanes=1)
    async with Client(["http://node"], transport=Lying(said, does_it)) as client:
        caller = RecordedCaller(ServiceCaller(client, {}), recorder, 0)

        async def call(f: str, **request: Any) -> Any:
            return await caller.call(f, request, timeout_s=0.1)

        ann = (await call("create_user", username="ann", txn_id="t1")).reply["user_id"]
        chat = (await call("create_chat", actor=ann, txn_id="t2", name="a chat")).reply["chat_id"]
        sent = await call("send", actor=ann, chat=chat, txn_id="t3", text="hello")
        await call("read", actor=ann, chat=chat, after=0, limit=10)
    assert sent.outcome == recorded
    history = tmp_path / "history.jsonl"
    history.write_bytes(stream.getvalue())
    assert check_history(history, 60, "chat").verdict == verdict
