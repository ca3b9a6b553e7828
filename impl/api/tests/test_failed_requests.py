"""A failed request frees its body at once. The cycle collector counts objects and not bytes, so it comes too late."""

import copyreg
import json
from functools import partial

import pytest
import trio
from structlog.processors import format_exc_info
from structlog.testing import capture_logs

from telegraft.impl.api.tests.subscription_server import subscription_server
from telegraft.impl.chat.commands import CHUNK_BYTES, BeginUpload, PutChunk
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.node.service import NotDone, OutcomeUnknown, detached
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import QUIET, ask
from telegraft.impl.runtime.tests.garbage import leaving_no_cycles

pytestmark = pytest.mark.long

PART = bytes(60_000)
UPLOAD = "PUT", "/v1/chats/{chat}/uploads/a.bin"
BATCH = "POST", "/v1/messages"
CHUNKED = {"Transfer_Encoding": "chunked"}
LONGER = {"Content_Length": 500_000}

REQUESTS = {
    "interrupted upload": (UPLOAD, 3 * PART, LONGER, None),
    "interrupted batch": (BATCH, PART, LONGER, None),
    "interrupted chunked body": (BATCH, b"ffff\r\n" + PART, CHUNKED, None),
    "silent upload": (UPLOAD, 3 * PART, LONGER, 408),
    "silent batch": (BATCH, PART, LONGER, 408),
    "malformed chunked body": (BATCH, b"ea60\r\n" + PART + b"\r\nnonsense\r\n", CHUNKED, 400),
    "malformed JSON": (BATCH, PART, {}, 400),
    "too large": (("PUT", "/v1/chats/{chat}/messages/a"), 3 * PART, {}, 413),
    "rejected chunks": (("PUT", "/v1/chats/{chat}/files/1/chunks/0"), 3 * PART, {}, 404),
}


async def status_of(service, connect, route, body, headers, *, waits=True):
    """Send a request, and return its status. Close the connection at once unless ``waits``."""
    method, path = route
    request = request_bytes(method, path.format(chat=service.chat), body, Telegraft_User=service.ann, **headers)
    async with connect() as stream:
        await stream.send_all(request)
        await trio.sleep(1)
        status = (await PlainClient(stream).answer()).status if waits else None
    await trio.sleep(100)  # until the server has closed its end
    return status


@pytest.mark.parametrize("name", REQUESTS)
async def test_request_that_its_client_spoils_leaves_no_cycle(name, autojump_clock):
    route, body, headers, status = REQUESTS[name]
    async with subscription_server() as (service, connect):
        with leaving_no_cycles():
            assert await status_of(service, connect, route, body, headers, waits=status is not None) == status


@pytest.mark.parametrize(
    ("failure", "status"),
    [(partial(NotDone, "no-leader", "none"), 504), (partial(OutcomeUnknown, "late"), 504), (ZeroDivisionError, 500)],
)
async def test_upload_whose_chunks_fail_leaves_no_cycle(failure, status, autojump_clock):
    async def execute(command, **options):
        if isinstance(command, PutChunk):
            raise failure()
        return await execute_really(command, **options)

    async with subscription_server() as (service, connect):
        execute_really = service.execute
        service.execute = execute
        with leaving_no_cycles(), capture_logs([format_exc_info]):  # as a node logs
            assert await status_of(service, connect, UPLOAD, 3 * PART, {}) == status


@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_requests_at_a_node_that_is_cut_off_leave_no_cycle(role, tmp_path, virtual_clock):
    async def send(method, path, content=b""):
        response = await machine.http(method, path, content=content, headers={"Telegraft-User": str(chat.user)})
        statuses.add(response.status_code)

    async with chatting(tmp_path, **QUIET) as chat:
        machine = chat.cluster.machines[chat.leader_id if role == "leader" else chat.followers[0]]
        begun = await ask(chat.leader, BeginUpload(chat.user, chat.chat, "t-file", "a", CHUNK_BYTES))
        batch = {"messages": [{"chat_id": str(chat.chat), "txn_id": "a", "text": "tea"}]}
        statuses = set()

        with leaving_no_cycles(), machine.isolated():
            for _ in range(2):  # before and after it has noticed
                async with trio.open_nursery() as nursery:
                    path = f"/v1/chats/{chat.chat}"
                    nursery.start_soon(send, "PUT", f"{path}/files/{begun.file_id}/chunks/0", bytes(CHUNK_BYTES))
                    nursery.start_soon(send, "PUT", f"{path}/messages/b", b'{"text": "tea"}')
                    nursery.start_soon(send, *BATCH, json.dumps(batch).encode())
                    nursery.start_soon(send, "GET", path)
        assert statuses >= {503, 504}


def test_detached_failure_has_no_traceback_although_a_library_pickles_tracebacks(monkeypatch):
    def reduce_with_traceback(error):
        return OutcomeUnknown(error.detail).with_traceback, (error.__traceback__,)

    monkeypatch.setitem(copyreg.dispatch_table, OutcomeUnknown, reduce_with_traceback)
    with pytest.raises(OutcomeUnknown) as caught:
        raise OutcomeUnknown("late")
    caught.value.add_note("noted")

    failure = detached(caught.value)
    assert (failure.detail, failure.__notes__, failure.__traceback__) == ("late", ["noted"], None)
