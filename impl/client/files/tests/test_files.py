"""Files arrive whole and once, failed sends free their space, and saved files stay in their folder."""

import io
import os
from random import Random

import httpx2
import pytest
import trio

from telegraft import Client, File, NotDone, OutcomeUnknown, RequestInvalid, RequestRejected, Unsendable
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.subscription_server import SubscribableService
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.client.files import downloads
from telegraft.impl.client.files.saving import safe_name
from telegraft.impl.client.tests.clients import IDS
from telegraft.impl.client.tests.round_trips import assert_survives
from telegraft.impl.client.tests.test_backends import EVERY_BACKEND, run

pytestmark = pytest.mark.long

DATA = b"\xef\xbb\xbf" + Random(1).randbytes(CHUNK_BYTES)
FILES = [("empty", b""), ("a.bin", DATA)]
REQUESTS = 6  # to send them


class Cluster(httpx2.AsyncBaseTransport):
    """One service behind every URL. ``link`` carries each request, and may fail."""

    def __init__(self, service):
        self.service = service
        self.chat = service.chat
        self.serve = httpx2.ASGITransport(create_app(service, max_file_mib=1)).handle_async_request
        self.link = self.serve
        self.requests = []
        self.ann = Client(IDS, transport=self, user_id=service.ann, rng=Random(1))

    async def handle_async_request(self, request):
        self.requests.append(request)
        return await self.link(request)

    async def send(self, files=FILES, **options):
        return await self.ann.send(self.chat, files=files, **options)

    async def files(self):
        return [file for message in await self.service.log() for file in message.files]

    async def assert_holds(self, files):
        """Assert that these files were sent, and that nothing else takes space."""
        found = [(file.name, await joined(self.ann.download(self.chat, file))) for file in await self.files()]
        assert found == files
        assert (await self.ann.file_usage()).files == len(files)


async def joined(pieces):
    return b"".join([piece async for piece in pieces])


@pytest.fixture
async def cluster():
    service = SubscribableService()
    await service.begin()
    return Cluster(service)


@EVERY_BACKEND
def test_every_kind_of_source_comes_back_unchanged(backend, nodes, tmp_path, monkeypatch):
    monkeypatch.setattr(downloads, "RANGE_BYTES", CHUNK_BYTES)
    path = tmp_path / "caf\xe9.bin"
    path.write_bytes(DATA)
    progress = []

    async def program(ann):
        question = await ann.send(nodes.chat, "logs?")
        async with ann.events() as events:
            with path.open("rb") as opened:
                opened.read(5)
                files = [path, opened, ("b", io.BytesIO(DATA)), ("c", b"")]
                await ann.reply(nodes.chat, question.seq, files=files, on_progress=lambda *at: progress.append(at))
            message = (await anext(events)).message
        assert message.about == question.seq
        assert (await ann.timeline(nodes.chat)).items[-1].files == message.files
        assert_survives(message)
        return [await ann.save_file(nodes.chat, file.file_id, tmp_path / "new") for file in message.files]

    saved = run(backend, program, nodes.urls, user_id=nodes.service.ann)
    assert [one.name for one in saved] == [path.name, "caf\xe9 (1).bin", "b", "c"]
    assert [one.read_bytes() for one in saved] == [DATA, DATA, DATA, b""]
    assert progress[-1] == (3 * len(DATA), 3 * len(DATA))


@pytest.mark.parametrize("fault", ["cancellation", "outage", "lost response"])
@pytest.mark.parametrize("step", range(1, REQUESTS + 1))
async def test_repeat_after_a_fault_at_any_request_posts_once_and_leaks_nothing(cluster, fault, step, autojump_clock):
    async def failing(request):
        if len(cluster.requests) > step and fault == "outage":
            await trio.sleep_forever()
        response = await cluster.serve(request)
        if len(cluster.requests) == step:
            if fault == "cancellation":
                scope.cancel()
            await trio.sleep_forever()
        return response

    cluster.link = failing
    with trio.CancelScope() as scope:
        if fault == "outage":
            with pytest.raises(OutcomeUnknown if step == REQUESTS else NotDone) as raised:
                await cluster.send(txn_id="x")
            assert raised.value.txn_id == "x"
        else:
            await cluster.send(txn_id="x")

    cluster.link = cluster.serve
    if fault == "cancellation" and step < REQUESTS:
        await cluster.assert_holds([])
    assert await cluster.send(txn_id="x") == await cluster.send(txn_id="x")
    await cluster.assert_holds(FILES)


async def test_message_that_arrives_after_its_send_gave_up_still_has_its_files(cluster, autojump_clock):
    async def delaying(request):
        if "/messages/" in request.url.path:
            await trio.sleep_forever()
        return await cluster.serve(request)

    cluster.link = delaying
    with pytest.raises(OutcomeUnknown) as raised:
        await cluster.send()
    cluster.link = cluster.serve
    await cluster.serve(cluster.requests[REQUESTS - 1])
    await cluster.send(txn_id=raised.value.txn_id)
    await cluster.assert_holds(FILES)


async def test_rejection_for_a_full_quota_is_final_for_its_transaction_id(cluster):
    cluster.service.file_quota_bytes = len(DATA) - 1
    for _ in range(2):
        with pytest.raises(RequestRejected, match="file-quota-full"):
            await cluster.send(txn_id="x")
        await cluster.assert_holds([])

    cluster.service.file_quota_bytes = len(DATA)
    with pytest.raises(RequestRejected, match="file-quota-full"):
        await cluster.send(txn_id="x")
    await cluster.send(txn_id="y")
    await cluster.assert_holds(FILES)


async def test_repeat_after_leaving_the_chat_gets_the_first_result(cluster):
    posted = await cluster.send(txn_id="x")
    await cluster.ann.leave(cluster.chat)
    assert await cluster.send(txn_id="x") == posted


async def test_send_whose_user_leaves_during_the_upload_is_rejected(cluster):
    with pytest.raises(RequestRejected, match="not-a-member"):
        await cluster.send(on_progress=lambda *_: cluster.ann.leave(cluster.chat))


async def test_repeat_after_the_message_was_deleted_gets_the_first_result(cluster):
    posted = await cluster.send(txn_id="x")
    await cluster.ann.delete(cluster.chat, posted.seq)
    assert await cluster.send(txn_id="x") == posted
    await cluster.assert_holds([])


@pytest.mark.parametrize("other", [DATA[::-1], b"shorter"], ids=["bytes", "size"])
async def test_transaction_id_with_other_files_is_rejected(cluster, other):
    await cluster.send(txn_id="x")
    with pytest.raises(RequestRejected, match="transaction-reused"):
        await cluster.send([FILES[0], ("a.bin", other)], txn_id="x")
    await cluster.assert_holds(FILES)


async def test_oversized_last_file_is_refused_before_any_chunk(cluster):
    with pytest.raises(RequestInvalid, match="max_file_mib"):
        await cluster.send([*FILES, ("large", bytes(2**20 + 1))])
    assert not any("/chunks/" in request.url.path for request in cluster.requests)
    await cluster.assert_holds([])


@pytest.mark.parametrize("changed", [DATA[:9], DATA + b"a", DATA[::-1]], ids=["shorter", "longer", "rewritten"])
async def test_file_that_changes_is_not_posted_until_the_send_is_repeated(cluster, changed, tmp_path):
    path = tmp_path / "log"
    path.write_bytes(DATA)
    os.utime(path, (1, 1))
    with pytest.raises(Unsendable, match="changed"):
        await cluster.send([path], txn_id="x", on_progress=lambda *_: path.write_bytes(changed))
    await cluster.send([path], txn_id="x")
    await cluster.assert_holds([("log", changed)])


async def test_unusable_files_are_explained_before_any_request(cluster, tmp_path):
    os.mkfifo(tmp_path / "fifo")
    read_end, write_end = os.pipe()
    with io.FileIO(read_end) as pipe, io.FileIO(write_end, "w") as unreadable:
        for files, kind, message in [
            ("a.txt", TypeError, "takes a list"),
            (tmp_path, TypeError, "takes a list"),
            (("a", b"a"), TypeError, "takes a list"),
            ({"a": b"a"}, TypeError, "takes a list"),
            ([b"a"], TypeError, "not bytes"),
            ([("a", "text")], TypeError, "str, str"),
            ([*FILES, tmp_path], Unsendable, "folder"),
            ([tmp_path / "fifo"], Unsendable, "pipe"),
            ([pipe], Unsendable, "pipe"),
            ([unreadable], Unsendable, "'rb'"),
            ([io.StringIO("a")], Unsendable, "'rb'"),
            (FILES * 6, Unsendable, "at most 10"),
            ([tmp_path / "missing"], FileNotFoundError, "missing"),
        ]:
            with pytest.raises(kind, match=message):
                await cluster.send(files)
    assert cluster.requests == []


async def test_concurrent_sends_on_a_slow_link_outlast_the_timeout_and_stay_below_the_limit(cluster, autojump_clock):
    async def slow(request):
        await trio.sleep(3 if "/chunks/" in request.url.path else 0)
        return await cluster.serve(request)

    cluster.link = slow
    async with trio.open_nursery() as nursery:
        for _ in range(6):
            nursery.start_soon(cluster.send, [("a", b"a")] * commands.MAX_FILES)
    assert len(await cluster.files()) == 60 > commands.MAX_UPLOADS


@pytest.mark.parametrize(
    ("chunk_s", "max_chunks", "failure", "runs"),
    [
        (0, 16, None, [1, 8, 7]),
        (0.45, 16, None, [1, 4, 4, 4, 3]),
        (0, 4, "proxy", [1, 8, 1, 4, 4, 4, 2]),
        (0, 4, "silence", [1, 8, 1, 4, 4, 4, 2]),
        (0, 4, "slowdown", [1, 8, 2, 5]),
    ],
)
async def test_runs_of_chunks_fit_the_link_and_the_node(cluster, chunk_s, max_chunks, failure, runs, autojump_clock):
    async def link(request):
        if chunks := len(request.content) // CHUNK_BYTES:
            seen.append(chunks)
        await trio.sleep(chunks * chunk_s)
        match failure if chunks > max_chunks else None:
            case "proxy":
                return httpx2.Response(413, text="<html>")
            case "silence":
                await trio.sleep_forever()
            case "slowdown":
                await trio.sleep(7)
        return await cluster.serve(request)

    seen = []
    progress = []
    files = [("a", Random(2).randbytes(16 * CHUNK_BYTES))]
    cluster.link = link
    await cluster.send(files, on_progress=lambda sent_bytes, _: progress.append(sent_bytes / CHUNK_BYTES))
    assert (seen, progress) == (runs, [*range(1, 17)])
    await cluster.assert_holds(files)


async def test_ranges_grow_to_their_bound_and_are_yielded_in_pieces(cluster, monkeypatch, autojump_clock):
    monkeypatch.setattr(downloads, "RANGE_BYTES", CHUNK_BYTES)
    monkeypatch.setattr(downloads, "MAX_RANGE_BYTES", 5 * CHUNK_BYTES)
    pieces = [bytes([number]) * CHUNK_BYTES for number in range(16)]
    await cluster.send([("a", b"".join(pieces))])
    (file,) = await cluster.files()
    cluster.requests.clear()
    assert [piece async for piece in cluster.ann.download(cluster.chat, file)] == pieces
    assert len(cluster.requests) == 4


async def test_commands_for_files_can_be_executed(cluster):
    execute = cluster.ann.execute
    where = cluster.service.ann, cluster.chat
    file_id = (await execute(commands.BeginUpload(*where, "u", "a", 1))).file_id
    await execute(commands.PutChunk(*where, file_id, 0, b"x"))
    await execute(commands.SendFiles(*where, "m", "", (file_id,)))
    assert await execute(commands.ReadChunk(*where, file_id, 0)) == commands.Chunk(File(file_id, "a", 1), b"x", 0)
    assert (await execute(commands.ReadChunk(*where, file_id, 1))).reason == "wrong-chunk"
    assert await execute(commands.FindFileUsage(where[0])) == commands.FileUsage(1, 1)

    await cluster.ann.remove_files([*range(1, commands.MAX_REMOVALS + 1), file_id])
    with pytest.raises(RequestRejected, match="file-removed"):
        await joined(cluster.ann.download(cluster.chat, file_id))


@pytest.mark.parametrize("ignores_range", [False, True])
async def test_cut_download_resumes_at_another_node_or_fails_without_a_file(
    cluster, ignores_range, tmp_path, autojump_clock
):
    async def cutting(request):
        if ignores_range:
            del request.headers["Range"]
        response = await cluster.serve(request)
        if request.url.host not in broken:
            return response
        content = (await response.aread())[: 1000 if len(cluster.requests) == 1 else 0]
        return httpx2.Response(response.status_code, headers=response.headers, content=content)

    await cluster.send()
    _, file = await cluster.files()
    cluster.link = cutting
    cluster.ann = Client(IDS, transport=cluster, user_id=cluster.service.ann, follow_leader=False, timeout_s=1)

    broken = "a"
    cluster.requests.clear()
    assert await joined(cluster.ann.download(cluster.chat, file)) == DATA
    assert [request.url.host for request in cluster.requests] == [*"aab"]

    broken = "abc"
    cluster.requests.clear()
    with pytest.raises(NotDone, match="ended early"):
        await cluster.ann.save_file(cluster.chat, file, tmp_path)
    assert os.listdir(tmp_path) == []


async def test_unfinished_downloads_hold_up_no_call(cluster, monkeypatch):
    monkeypatch.setattr(downloads, "RANGE_BYTES", 1)
    await cluster.send([("a", b"xy")])
    (file,) = await cluster.files()
    begun = [cluster.ann.download(cluster.chat, file) for _ in range(40)]
    assert {await anext(download) for download in begun} == {b"x"}
    await cluster.assert_holds([("a", b"xy")])


@pytest.mark.parametrize("has_hard_links", [True, False])
async def test_saving_follows_no_path_or_symlink_and_replaces_nothing(cluster, has_hard_links, tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError

    if not has_hard_links:
        monkeypatch.setattr(os, "link", refuse)
    await cluster.send([("a", b"new")])
    (file,) = await cluster.files()
    folder = tmp_path / "folder"
    folder.mkdir()
    (folder / "a").symlink_to(tmp_path / "outside")
    (folder / "a (1)").write_bytes(b"old")

    for name in ["../a", "\xe9" * 300, "\xe9" * 300]:
        path = await cluster.ann.save_file(cluster.chat, File(file.file_id, name, 3), folder)
        assert (path.parent, path.read_bytes()) == (folder, b"new")
    assert os.listdir(tmp_path) == ["folder"]
    assert len(os.listdir(folder)) == 5
    assert (folder / "a (1)").read_bytes() == b"old"


def test_unsafe_names_are_changed():
    expected = {
        "..\\..\\a": "a",
        "C:a:b": "C_a_b",
        "...": "file",
        ".profile": "_.profile",
        "-rf": "_-rf",
        "NUL .tar.gz": "_NUL .tar.gz",
        "com\xb9. ": "_com\xb9",
        "console.log": "console.log",
        "." + "a" * 300 + ".png": "_." + "a" * 249 + ".png",
    }
    assert {name: safe_name(name) for name in expected} == expected


async def test_runs_grow_again_after_an_outage(cluster, autojump_clock):
    async def link(request):
        if chunks := len(request.content) // CHUNK_BYTES:
            seen.append(chunks)
            if len(seen) == 2:
                await trio.sleep_forever()
        return await cluster.serve(request)

    seen = []
    cluster.link = link
    await cluster.send(3 * [("a", bytes(16 * CHUNK_BYTES))])
    assert seen == [1, 8, 1, 4, 4, 4, 2, 4, 4, 4, 4, 16]


async def test_a_file_that_trio_has_opened_is_sent(cluster, tmp_path):
    path = tmp_path / "a.bin"
    path.write_bytes(DATA)
    async with await trio.open_file(path, "rb") as file:
        await cluster.send([file, ("b.bin", file)])
    await cluster.assert_holds([("a.bin", DATA), ("b.bin", DATA)])
