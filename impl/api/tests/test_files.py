"""Uploads and downloads, through the real server and state machine in virtual time."""

import json
import re
from contextlib import asynccontextmanager
from itertools import count, cycle
from random import Random
from urllib.parse import quote, unquote

import h11
import pytest
import trio
from structlog.testing import capture_logs
from trio.testing import lockstep_stream_pair

from telegraft.harness.chat.workloads.websocket_client import Socket
from telegraft.impl.api.app import create_app
from telegraft.impl.api.quotas import Quotas
from telegraft.impl.api.tests.asgi import call, check_described, operation_of
from telegraft.impl.api.tests.fake_service import STATUS
from telegraft.impl.api.tests.in_memory_api import problem_of
from telegraft.impl.api.tests.limited_api import limited
from telegraft.impl.api.tests.subscription_server import Events, heard, message, subscription_server
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import CHUNK_BYTES, BeginUpload, PutChunk, ReadChunk, SendFiles
from telegraft.impl.http.header_formats import read_token
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S

pytestmark = pytest.mark.long

MIB = 2**20
BOM = b"\xef\xbb\xbf"
DATA = Random(1).randbytes(3 * CHUNK_BYTES + 5)
UPLOAD_AND_SEND = "uploads/a.bin?send=true"


class Chat:
    """Sends Ann's requests. A relative path is below her chat."""

    def __init__(self, service, connect):
        self.service = service
        self.connect = connect

    def path(self, path):
        return path if path.startswith("/") else f"/v1/chats/{self.service.chat}/{path}"

    def request(self, method, path, body=b"", **headers):
        content = json.dumps(body).encode() if isinstance(body, dict) else body
        usual = {"Telegraft_User": self.service.ann, "Content_Length": len(content)}
        return request_bytes(method, self.path(path), content, **usual | headers)

    async def ask(self, method, path, body=b"", **headers):
        async with self.connect() as stream:
            answer = await PlainClient(stream).ask(self.request(method, path, body, **headers))
        check_described(operation_of({"method": method, "path": self.path(path).partition("?")[0]}), answer)
        return answer

    async def send_file(self, data=DATA, **headers):
        """Return the file's path."""
        answer = await self.ask("PUT", UPLOAD_AND_SEND, data, **headers)
        assert answer.status == 201, answer
        return f"files/{answer.json['file_id']}"

    async def used_bytes(self):
        return (await self.ask("GET", "/v1/files/usage")).json["used_bytes"]

    def intercept(self, kind, errors=(), *, delay_s=0):
        """Fail the commands of a type with ``errors`` in turn, where None passes. Return the list of those seen."""
        execute = self.service.execute
        remaining = iter(errors)
        seen = []

        async def intercepted(command, **options):
            if isinstance(command, kind):
                seen.append(command)
                await trio.sleep(delay_s)
                error = next(remaining, None)
                if isinstance(error, OutcomeUnknown):
                    await execute(command, **options)
                if error is not None:
                    raise error
            return await execute(command, **options)

        self.service.execute = intercepted
        return seen


@asynccontextmanager
async def serving(quotas=None):
    async with subscription_server(quotas=quotas) as (service, connect):
        yield Chat(service, connect)


def no_leader():
    return NotDone("no-leader", "no leader")


# --- uploads ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("data", [b"", BOM, b"{}", BOM.ljust(CHUNK_BYTES) * 2, DATA], ids=len)
async def test_bytes_come_back_unchanged_however_they_are_uploaded(autojump_clock, data):
    async with serving() as chat:
        whole = await chat.send_file(data, Content_Type="text/html; charset=utf-16")

        file_id = (await chat.ask("POST", "files", {"name": "a", "size": len(data)})).json["file_id"]
        for start in reversed(range(0, len(data), CHUNK_BYTES)):
            path = f"files/{file_id}/chunks/{start // CHUNK_BYTES}"
            await chat.ask("PUT", path, data[start : start + CHUNK_BYTES], Content_Type="application/json")
        await chat.ask("PUT", "messages/m", {"files": [file_id]})

        for path in (whole, f"files/{file_id}"):
            assert (await chat.ask("GET", path)).body == data


@pytest.mark.parametrize(
    ("target", "headers", "status"),
    [
        ("uploads/a", {"Content_Range": "bytes 5-17/18"}, 400),
        ("uploads/a", {"Content_Range": "bytes 0-12/18"}, 400),
        ("uploads/a", {"Content_Range": "bytes 0-12/*"}, 400),
        ("uploads/a", {"Content_Range": "bytes */18"}, 400),
        ("uploads/a", {"Content_Range": "bytes 0-12/13"}, 201),
        ("uploads/a", {"X_Update_Range": "append"}, 400),
        ("uploads/a", {"Upload_Offset": "5"}, 400),
        ("uploads/a", {"Upload_Complete": "?0"}, 400),
        ("uploads/a", {"Upload_Offset": "0", "Upload_Complete": "?1", "Upload_Length": "13"}, 201),
        ("uploads/a", {"Content_Encoding": "identity, X-Gzip"}, 400),
        ("uploads/a", {"Content_Transfer_Encoding": "base64"}, 400),
        ("uploads/a", {"Content_Type": "multipart/form-data; boundary=a"}, 400),
        ("uploads/a", {"Content_Encoding": "UTF-8", "Content_Transfer_Encoding": "binary"}, 201),
        ("uploads/a.tar.gz", {"Content_Encoding": "gzip"}, 201),
        ("uploads/a.tar.gz", {"Content_Encoding": "aws-chunked,gzip"}, 400),
        ("files/{}/chunks/1", {"Content_Range": "bytes 5-17/18"}, 400),
        ("files/{}/chunks/1", {"Content_Range": "bytes 65536-65548/65549"}, 200),
        ("files/{}/chunks/1", {"Content_Encoding": "gzip"}, 400),
        ("messages/m", {"Content_Range": "bytes 5-17/18"}, 400),
        ("messages/m", {"Content_Range": "bytes 0-12/13", "Content_Encoding": "gzip"}, 201),
    ],
    ids=str,
)
async def test_header_is_refused_only_if_it_changes_the_meaning_of_the_body(autojump_clock, target, headers, status):
    async with serving() as chat:
        file_id = (await chat.ask("POST", "files", {"name": "a", "size": CHUNK_BYTES + 13})).json["file_id"]
        assert (await chat.ask("PUT", target.format(file_id), b'{"text": "a"}', **headers)).status == status


async def test_upload_under_asgi_is_stored_only_if_it_has_its_announced_length(autojump_clock):
    async with serving() as chat:
        app = create_app(chat.service)
        user = str(chat.service.ann)
        for excess, status in ((1, 400), (-1, 400), (0, 201)):
            headers = {"Content-Length": str(len(DATA) + excess)}
            pieces = [DATA[:7], b"", DATA[7:], b""]
            answer = await call(app, "PUT", chat.path(UPLOAD_AND_SEND), pieces, user=user, headers=headers)
            assert answer.status == status
        assert (await call(app, "GET", chat.path(f"files/{answer.json['file_id']}"), user=user)).body == DATA
        assert await chat.used_bytes() == len(DATA)


@pytest.mark.parametrize(("size", "problem"), [(10 * MIB + 1, "file-too-large"), (10 * MIB, "file-quota-full")])
async def test_file_without_room_is_refused_before_its_bytes_are_sent(autojump_clock, size, problem):
    async with serving() as chat:
        chat.service.file_quota_bytes = MIB
        assert problem_of(await chat.ask("POST", "files", {"name": "a", "size": size})) == problem

        stream = chat.connect()
        await stream.send_all(chat.request("PUT", UPLOAD_AND_SEND, Content_Length=size, Expect="100-continue"))
        assert problem.encode() in await stream.receive_some()
        assert (await chat.ask("PUT", "messages/m", {"text": "tea"})).status == 201


async def test_client_that_reads_only_after_sending_slowly_gets_the_refusal(autojump_clock):
    async with serving() as chat:
        client = PlainClient(chat.connect())
        await client.stream.send_all(chat.request("PUT", UPLOAD_AND_SEND, Content_Length=11 * MIB))
        for _ in range(11):
            await client.stream.send_all(bytes(MIB))
            await trio.sleep(2)
        answer = await client.answer()
        assert (problem_of(answer), answer.headers["connection"]) == ("file-too-large", "close")


@pytest.mark.parametrize(("piece_bytes", "pause_s"), [(1, 1), (CHUNK_BYTES, 0.001)], ids=["slow", "fast"])
async def test_refused_body_that_never_ends_loses_its_connection(autojump_clock, piece_bytes, pause_s, monkeypatch):
    monkeypatch.setattr("telegraft.impl.transport.stream.LINGER_MAX_BYTES", MIB)
    async with serving() as chat:
        stream = chat.connect()
        await stream.send_all(chat.request("PUT", UPLOAD_AND_SEND, Content_Length=11 * MIB))
        with pytest.raises(trio.BrokenResourceError):  # noqa: PT012
            for _ in range(60):
                await stream.send_all(bytes(piece_bytes))
                await trio.sleep(pause_s)


@pytest.mark.parametrize("framing", [b"", b"Transfer-Encoding: chunked\r\n"])
async def test_upload_without_a_length_is_told_how_to_send_one(autojump_clock, framing):
    async with serving() as chat:
        request = chat.request("PUT", UPLOAD_AND_SEND).replace(b"Content-Length: 0\r\n", framing)
        answer = await PlainClient(chat.connect()).ask(request)
        assert (answer.status, "--data-binary" in answer.json["detail"]) == (411, True)


async def test_upload_of_a_form_is_refused_instead_of_storing_its_envelope(autojump_clock):
    async with serving() as chat:
        request = chat.request("PUT", UPLOAD_AND_SEND, Content_Type="Multipart/Form-Data; boundary=x")
        answer = await PlainClient(chat.connect()).ask(request)
        assert (answer.status, "-T FILE" in answer.json["detail"]) == (400, True)


async def test_upload_on_a_slow_link_succeeds(autojump_clock):
    async with serving() as chat:
        file_id = (await chat.ask("POST", "files", {"name": "a", "size": CHUNK_BYTES})).json["file_id"]
        for path, data in ((UPLOAD_AND_SEND, DATA), (f"files/{file_id}/chunks/0", DATA[:CHUNK_BYTES])):
            client = PlainClient(chat.connect())
            request = chat.request("PUT", path, data)
            for start in range(0, len(request), 15_000):
                await client.stream.send_all(request[start : start + 15_000])
                await trio.sleep(10)
            assert problem_of(await client.answer()) == ""


async def test_upload_is_not_read_while_the_window_is_full(autojump_clock):
    async with serving() as chat:
        chat.intercept(PutChunk, delay_s=3)
        stream = chat.connect(lockstep_stream_pair)
        await stream.send_all(chat.request("PUT", UPLOAD_AND_SEND, Content_Length=MIB))
        with trio.move_on_after(2):
            for taken_chunks in count():
                assert taken_chunks <= 3  # in the window, waiting for it, and in the connection's buffer
                await stream.send_all(bytes(CHUNK_BYTES))


@pytest.mark.parametrize("ending", ["closes", "stalls"])
async def test_upload_is_canceled_when_its_client_goes_away(autojump_clock, ending):
    async with serving() as chat:
        client = PlainClient(chat.connect())
        await client.stream.send_all(chat.request("PUT", UPLOAD_AND_SEND, DATA)[:-1])
        await trio.sleep(1)
        assert await chat.used_bytes() == len(DATA)

        if ending == "closes":
            await client.stream.aclose()
            await trio.sleep(1)
        else:
            assert (await client.answer()).status == 408
        assert await chat.used_bytes() == 0


@pytest.mark.parametrize("path", ["uploads/a.bin", UPLOAD_AND_SEND])
async def test_attempts_with_one_key_store_one_file_even_if_some_are_interrupted(autojump_clock, path):
    key = {"Idempotency_Key": "k" * 128}
    async with serving() as chat:
        answers = set()
        for _ in range(2):
            async with chat.connect() as stream:
                await stream.send_all(chat.request("PUT", path, DATA, **key)[:-1])
            await trio.sleep(1)
            answer = await chat.ask("PUT", path, DATA, **key)
            assert answer.status == 201
            answers.add(answer.body)

        assert problem_of(await chat.ask("PUT", path, DATA[::-1], **key)) == "chunk-differs"
        assert problem_of(await chat.ask("PUT", path, b"short", **key)) == "transaction-reused"
        assert (len(answers), await chat.used_bytes()) == (1, len(DATA))


async def test_retry_after_the_deletion_of_its_message_gets_the_stored_response(autojump_clock):
    async with serving() as chat:
        first = await chat.ask("PUT", UPLOAD_AND_SEND, DATA, Idempotency_Key="k")
        await chat.ask("DELETE", f"messages-by-seq/{first.json['seq']}")
        assert (await chat.ask("PUT", UPLOAD_AND_SEND, DATA, Idempotency_Key="k")).body == first.body
        assert await chat.used_bytes() == 0


async def test_transfers_continue_when_every_step_meets_a_leader_change(autojump_clock):
    async with serving() as chat:
        chat.intercept(BeginUpload | PutChunk | SendFiles, cycle([OutcomeUnknown("lost"), no_leader(), None]))
        chat.intercept(ReadChunk, cycle([None, no_leader(), no_leader()]))
        assert (await chat.ask("GET", await chat.send_file())).body == DATA
        assert await chat.used_bytes() == len(DATA)
        assert sum(len(one.files) for one in await chat.service.log()) == 1


@pytest.mark.parametrize(
    ("step", "first", "status"),
    [(BeginUpload, no_leader(), 503), (BeginUpload, OutcomeUnknown("lost"), 504), (PutChunk, no_leader(), 504)],
)
async def test_upload_in_a_lasting_outage_gets_503_only_if_it_had_no_effect(autojump_clock, step, first, status):
    async with serving() as chat:
        chat.intercept(step, [first, *[no_leader()] * 100])
        assert (await chat.ask("PUT", UPLOAD_AND_SEND, DATA)).status == status


async def test_upload_at_a_distance_takes_few_round_trips(autojump_clock):
    async with serving(Quotas(DEFAULT_WRITES_PER_S)) as chat:
        chat.intercept(BeginUpload | PutChunk | SendFiles, delay_s=0.3)
        data = Random(2).randbytes(5 * MIB)
        with trio.fail_after(9 * 0.3):
            path = await chat.send_file(data)
        assert (await chat.ask("GET", path)).body == data


async def test_run_of_chunks_that_fails_partway_is_unknown_and_can_be_repeated(autojump_clock):
    async with serving() as chat:
        file_id = (await chat.ask("POST", "files", {"name": "a", "size": len(DATA)})).json["file_id"]
        chat.intercept(PutChunk, [None, NotDone("disk-full", "no space")], delay_s=0.1)
        for status in (504, 200):
            assert (await chat.ask("PUT", f"files/{file_id}/chunks/1", DATA[CHUNK_BYTES:])).status == status
        await chat.ask("PUT", f"files/{file_id}/chunks/0", DATA[:CHUNK_BYTES])
        await chat.ask("PUT", "messages/m", {"files": [file_id]})
        assert (await chat.ask("GET", f"files/{file_id}")).body == DATA


async def test_run_of_chunks_without_a_length_is_refused(autojump_clock):
    async with serving() as chat:
        head = chat.request("PUT", "files/1/chunks/0").replace(b"Content-Length: 0", b"Transfer-Encoding: chunked")
        answer = await PlainClient(chat.connect()).ask(head + b"%x\r\n%b\r\n0\r\n\r\n" % (len(DATA), DATA))
        assert (answer.status, "Split" in answer.json["detail"]) == (413, True)


async def test_upload_to_a_cluster_with_an_earlier_release_is_refused_without_retries(autojump_clock):
    async with serving() as chat:
        chat.intercept(BeginUpload, [NotDone("earlier-release", "upgrade node 2")])
        assert (await chat.ask("PUT", UPLOAD_AND_SEND, DATA)).json["reason"] == "earlier-release"


# --- quotas ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("factor", "virtual_s"), [(1, 3), (2, 0.5), (0, 0)])
async def test_upload_is_paced_in_proportion_to_the_write_rate(autojump_clock, factor, virtual_s):
    async with serving(Quotas(factor * DEFAULT_WRITES_PER_S)) as chat:
        began_s = trio.current_time()
        await chat.send_file(bytes(10 * MIB))
        assert trio.current_time() - began_s == pytest.approx(virtual_s, abs=0.1)


async def test_upload_waits_for_the_rate_limit_of_messages(autojump_clock):
    async with serving(limited(1, 20.0)) as chat:
        await chat.send_file()


async def test_waiting_transfers_do_not_delay_the_other_requests_of_their_user(autojump_clock):
    async with serving(Quotas(DEFAULT_WRITES_PER_S)) as chat, trio.open_nursery() as nursery:
        path = await chat.send_file()
        chat.intercept(PutChunk | ReadChunk, delay_s=1)
        for _ in range(8):
            nursery.start_soon(chat.send_file)
            nursery.start_soon(chat.ask, "PUT", f"{path}/chunks/0", DATA[:CHUNK_BYTES])
            nursery.start_soon(chat.ask, "GET", path)
        await trio.sleep(0.1)

        with trio.fail_after(0.001):
            assert (await chat.ask("PUT", "messages/m", {"text": "tea"})).status == 201
            assert (await chat.ask("GET", "timeline")).status == 200


# --- downloads -------------------------------------------------------------------------------------------------------


async def test_range_selects_its_bytes_or_is_ignored_or_refused(autojump_clock):
    size = len(DATA)
    async with serving() as chat:
        path = await chat.send_file()
        for first, last in ((0, ""), (CHUNK_BYTES, ""), (size - 1, ""), (5, 5), (9, CHUNK_BYTES), (70_000, 10**25)):
            answer = await chat.ask("GET", path, Range=f"bytes={first}-{last}")
            assert (answer.status, answer.body) == (206, DATA[first : (last or size) + 1])
            assert answer.headers["content-range"] == f"bytes {first}-{first + len(answer.body) - 1}/{size}"

        for ignored in ("bytes=-5", "bytes=5-4", "bytes=0-1,5-6", "lines=1-"):
            assert (await chat.ask("GET", path, Range=ignored)).body == DATA
        assert (await chat.ask("GET", path, Range="bytes=5-", If_Range='"a"')).body == DATA
        assert (await chat.ask("GET", await chat.send_file(b""), Range="bytes=0-")).status == 200

        for first in (size, size + CHUNK_BYTES, 10**25):
            answer = await chat.ask("GET", path, Range=f"bytes={first}-")
            assert (answer.status, answer.headers["content-range"]) == (416, f"bytes */{size}")


@pytest.mark.parametrize("cause", ["leaves", "deleted", "outage"])
async def test_download_waits_for_its_reader_and_is_aborted_if_it_cannot_continue(autojump_clock, cause):
    async with serving() as chat:
        path = await chat.send_file()
        queries = chat.intercept(ReadChunk)
        client = PlainClient(chat.connect(lockstep_stream_pair))
        await client.stream.send_all(chat.request("GET", path, Telegraft_User=chat.service.bob))
        await trio.sleep(1)
        assert len(queries) == 1

        if cause == "leaves":
            await chat.ask("DELETE", "members/me", Telegraft_User=chat.service.bob)
        elif cause == "deleted":
            await chat.ask("DELETE", "messages-by-seq/3")
        else:
            chat.intercept(ReadChunk, cycle([no_leader()]))
        with pytest.raises(h11.RemoteProtocolError, match=f"received {CHUNK_BYTES} bytes"):
            await client.answer()


@pytest.mark.parametrize("is_revoked", [False, True])
@pytest.mark.parametrize("export", [None, "export", "/v1/users/me/export"])
async def test_download_needs_the_leader_only_to_begin_and_its_session_throughout(autojump_clock, export, is_revoked):
    async with serving() as chat:
        file_path = await chat.send_file()
        token = await chat.service.log_in()
        request = request_bytes("GET", chat.path(export or file_path), Authorization=f"Bearer {token}")
        client = PlainClient(chat.connect(lockstep_stream_pair))
        await client.stream.send_all(request)
        await trio.sleep(1)

        execute = chat.service.execute

        async def cut_off(command, *, timeout_s, consistency="linearizable"):
            if consistency != "stale":
                raise no_leader()
            return await execute(command, timeout_s=timeout_s, consistency=consistency)

        chat.service.execute = cut_off
        assert (await PlainClient(chat.connect()).ask(request)).status == 503
        if is_revoked:
            session_id, _ = read_token(token)
            ending = commands.EndSession(chat.service.ann, session_id)
            await execute(commands.WriteInSession(session_id, ending), timeout_s=1)
            with pytest.raises(h11.RemoteProtocolError, match="without sending complete"):
                await client.answer()
        else:
            assert (await client.answer()).status == 200


async def test_any_name_is_served_as_an_inert_attachment(autojump_clock):
    names = (
        "a.html",
        '"; filename=b.exe',
        "a\r\nSet-Cookie: b",
        "../../.bashrc",
        "-rf",
        "茶" * 200 + ".svg",
        "%2F",
        "..",
    )
    async with serving() as chat:
        for name in names:
            sent = (await chat.ask("PUT", f"uploads/{quote(name, safe='')}?send=true", b"<script>")).json
            headers = (await chat.ask("GET", f"files/{sent['file_id']}")).headers
            safe = r"""attachment; filename="\w[\w .-]*"; filename\*=UTF-8''([\w%.-]+)"""
            assert unquote(re.fullmatch(safe, headers["content-disposition"], re.ASCII)[1]) == sent["name"]
            assert (headers["x-content-type-options"], headers["cache-control"]) == ("nosniff", "no-store")
            assert "sandbox" in headers["content-security-policy"]


async def test_only_the_page_of_a_member_may_transfer_files(autojump_clock):
    async with serving() as chat:
        path = await chat.send_file(Origin=STATUS.leader_url)
        preflight = await chat.ask("OPTIONS", path, Origin=STATUS.leader_url, Access_Control_Request_Method="GET")
        assert "Range" in preflight.headers["access-control-allow-headers"]
        download = await chat.ask("GET", path, Origin=STATUS.leader_url)
        assert "Content-Range" in download.headers["access-control-expose-headers"]

        assert "access-control-allow-origin" not in (await chat.ask("GET", path, Origin="https://a.test")).headers
        assert problem_of(await chat.ask("PUT", UPLOAD_AND_SEND, b"x", Origin="https://a.test")) == "foreign-page"


async def test_failed_upload_is_logged_without_its_name(autojump_clock):
    async with serving() as chat:
        chat.intercept(PutChunk, [RuntimeError()])
        with capture_logs() as logged:
            assert (await chat.ask("PUT", "uploads/salaries.csv", b"x")).status == 500
        assert logged
        assert "salaries" not in str(logged)


# --- messages --------------------------------------------------------------------------------------------------------


async def test_message_lists_its_files_wherever_it_appears_until_it_is_deleted(autojump_clock):
    async with serving() as chat:
        bob = {"Telegraft_User": chat.service.bob}
        events = Events(chat.connect())
        await events.listen("/v1/events", chat.service.ann)
        await events.next()  # the position
        socket = Socket(chat.connect())
        await socket.open(chat.service.ann)
        await socket.send_json({"credits": 1})

        file_id = (await chat.ask("PUT", "uploads/a.log", b"tea", **bob)).json["file_id"]
        await chat.ask("PUT", "messages/m", {"text": "kettle @ann", "files": [file_id]}, **bob)
        file = {"file_id": file_id, "name": "a.log", "size": 3}
        assert (await events.next())[2]["files"] == (await heard(socket))["items"][0]["files"] == [file]
        for path in ("export", "/v1/users/me/export"):
            record = json.loads((await chat.ask("GET", path, **bob)).body.splitlines()[-2])
            assert record["files"] == [file | {"path": chat.path(f"files/{file_id}")}]

        tags = {}
        across_chats = ("/v1/sync?since=0", "/v1/search?text=kettle", "/v1/users/me/mentions")
        for path in ("messages", "messages?around=3", "timeline", *across_chats):
            answer = await chat.ask("GET", path)
            assert [item["files"] for item in answer.json["items"] if "files" in item] == [[file]], path
            tags[path] = answer.headers["etag"]

        await chat.ask("DELETE", "messages-by-seq/3")
        for path, tag in tags.items():
            answer = await chat.ask("GET", path, If_None_Match=tag)
            assert (answer.status, b"files" in answer.body) == (200, False), path


async def test_request_that_cannot_be_served_is_told_what_to_do(autojump_clock):
    async with serving() as chat:
        sent = await chat.send_file()
        batch = {"messages": [message(chat.service.chat, "a") | {"files": ["1"]}]}
        for method, path, body, status, advice in [
            ("POST", "/v1/messages", batch, 422, "PUT /v1/chats"),
            ("PUT", "messages/m", {"kind": "edit", "about": 3, "text": "a", "files": ["1"]}, 422, "edit keeps"),
            ("PUT", "messages/m", {"files": []}, 422, "or files"),
            ("PUT", "messages/m", {"files": ["9" * 19]}, 422, "too large"),
            ("PUT", "messages/m", {"files": ["1"] * 11}, 422, "at most 10"),
            ("PUT", "messages/m", {"text": "x" * 4001}, 422, "as a file"),
            ("PUT", "messages/m", {"text": "x" * 100_000}, 413, "as a file"),
            ("PUT", "uploads/", b"x", 422, "end the path with a name"),
            ("PUT", f"{sent}/chunks/0", DATA[::-1], 409, "other bytes"),
            ("PUT", f"{sent}/chunks/{2**63 - 1}", DATA, 409, "from 0"),
            ("PUT", f"{sent}/chunks/-1", b"x", 409, "0, 1, 2"),
            ("PUT", f"{sent}/chunks/{2**63 - 1}", b"x", 409, "from 0"),
            ("DELETE", sent, b"", 403, "Delete its message"),
            ("GET", "files/1", b"", 404, "timeline"),
            ("DELETE", "/v1/files", b"", 422, "GET /v1/files"),
            ("DELETE", "/v1/files?ids=1" + ",1" * commands.MAX_REMOVALS, b"", 422, "at most 100"),
        ]:
            answer = await chat.ask(method, path, body)
            assert (answer.status, advice in answer.json["detail"]) == (status, True), answer

        socket = Socket(chat.connect())
        await socket.open(chat.service.ann)
        await socket.send_json(batch)
        assert "takes no files" in (await heard(socket))["detail"]


async def test_removing_listed_files_frees_their_space(autojump_clock):
    async with serving() as chat:
        sent = await chat.send_file()
        await chat.ask("PUT", "uploads/b", b"unsent")
        first = (await chat.ask("GET", "/v1/files?limit=1")).json
        second = (await chat.ask("GET", f"/v1/files?after={first['next']}")).json
        items = first["items"] + second["items"]
        assert [(item["seq"], item["size"]) for item in items] == [(3, len(DATA)), (0, 6)]

        await chat.ask("DELETE", "/v1/files?ids=" + ",".join(item["file_id"] for item in items))
        assert (problem_of(await chat.ask("GET", sent)), await chat.used_bytes()) == ("file-removed", 0)
