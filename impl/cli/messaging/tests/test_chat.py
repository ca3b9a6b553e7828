"""``telegraft chat`` finds its nodes, and waits for one that is down."""

import subprocess
import sys
from types import SimpleNamespace

import pytest
import trio

from telegraft.impl.cli.messaging import chat
from telegraft.impl.client.errors import NotDone


@pytest.mark.parametrize(
    "url", ["127.0.0.1:8101", "localhost:8101", "http://127.0.0.1:99999", "http://:8101", "ftp://a"]
)
def test_invalid_address_is_reported_in_one_line(url, capfd):
    assert chat.main([url], "ann", None) == 2
    (line,) = capfd.readouterr().err.splitlines()
    assert line.startswith(f"error: {url!r} is not a node URL")


@pytest.mark.long
def test_the_password_prompt_does_not_wait_for_prompt_toolkit():
    code = f"import sys, {chat.__name__}; sys.exit('prompt_toolkit' in sys.modules)"
    subprocess.run([sys.executable, "-P", "-c", code], check=True)


class Client:
    """Which reaches a node at the third attempt."""

    attempts = 0

    def __init__(self, urls):
        assert len(urls) == 1

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass

    async def status(self):
        Client.attempts += 1
        if Client.attempts < 3:
            raise NotDone("unreachable", "no answer", attempts=1, node=0)
        return SimpleNamespace(peers={1: "http://a", 2: "http://b", 3: ""})


@pytest.mark.parametrize(("url", "others"), [("https://proxy", []), ("http://A:80/", ["http://a", "http://b"])])
async def test_chat_behind_a_proxy_does_not_use_node_addresses(url, others, monkeypatch):
    monkeypatch.setattr(chat, "Client", Client)
    Client.attempts = 3
    assert await chat.all_nodes([url], timeout_s=0) == [url, *others]


async def test_chat_waits_for_a_node_and_reports_that_once(monkeypatch, capfd, autojump_clock):
    monkeypatch.setattr(chat, "Client", Client)
    Client.attempts = 0
    began_s = trio.current_time()
    assert await chat.all_nodes(["http://a"], timeout_s=60) == ["http://a", "http://b"]
    assert capfd.readouterr().err == "warning: no answer\ntrying again; --cluster URL names other nodes\n"
    assert trio.current_time() - began_s == 2 * chat.PAUSE_S
    Client.attempts = 0
    with pytest.raises(NotDone):
        await chat.all_nodes(["http://a"], timeout_s=0)
