"""A tool that knows nothing but the description of the API finds no answer that it does not allow."""

import sys
from functools import partial

import httpx2
import pytest
import trio

from telegraft.dev import api_fuzzing
from telegraft.dev.api_fuzzing import command, create_fixtures, environment, register
from telegraft.dev.sizes import sized
from telegraft.harness.bench.load.cluster import temporary_cluster
from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth import passwords
from telegraft.impl.api.tests.fake_service import FakeCluster
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.http import header_formats
from telegraft.impl.http.server import serve
from telegraft.impl.plugin.process import PluginProcess

pytestmark = pytest.mark.long

FEW = ("--phases", "fuzzing", "--max-examples", "2", "--generation-deterministic", "--no-shrink")
SAMPLE = ("send", "read", "log_in", "download_file", "post_to_webhook", "custom_command")
OPERATIONS = sized([f"--include-operation-id={name}" for name in SAMPLE], [])


@pytest.fixture
def cheap_hashes(monkeypatch):
    monkeypatch.setattr(passwords, "MEMORY_KIB", 8)
    monkeypatch.setattr(passwords, "TIME_COST", 1)
    passwords._hasher.cache_clear()
    yield
    passwords._hasher.cache_clear()


async def test_fuzzed_responses_match_the_openapi_description(tmp_path, cheap_hashes):
    service = InMemoryService()
    service.machine.plugin = PluginProcess(KV)
    app = create_app(service, cluster=FakeCluster(), metrics=lambda: b"")
    async with trio.open_nursery() as nursery:
        address = await nursery.start(partial(serve, app, "127.0.0.1:0"))
        url = f"http://{address}"
        named, _ = await trio.to_thread.run_sync(register, url, "ann")
        known = await trio.to_thread.run_sync(create_fixtures, url, "ann", named)
        words = command(tmp_path, url, named, known, *FEW, *OPERATIONS)
        done = await trio.run_process(words, cwd=tmp_path, env=environment(), capture_stdout=True, check=False)
        nursery.cancel_scope.cancel()
    service.machine.close()
    assert done.returncode == 0, done.stdout.decode()


def test_the_second_caller_waits_if_the_tool_has_used_up_the_logins_of_its_address(monkeypatch):
    callers = []

    def use_up_the_attempts(url, headers, known, *arguments):
        callers.extend(headers)
        account = {"username": "eve", "password": "password1234"}  # counted, then refused as easy to guess
        with httpx2.Client(trust_env=False) as client:
            assert any(client.post(url + "/v1/users", json=account).status_code == 429 for _ in range(1000))
        return True, {"POST /v1/sessions"}

    monkeypatch.setattr(api_fuzzing, "fuzz", use_up_the_attempts)
    monkeypatch.setattr(api_fuzzing, "temporary_cluster", lambda nodes, _: temporary_cluster(sized(1, nodes), None))
    monkeypatch.setattr(sys, "argv", ["api_fuzzing", "1"])
    assert api_fuzzing.main() == 0
    assert callers == [header_formats.USER_HEADER, "Authorization"]
