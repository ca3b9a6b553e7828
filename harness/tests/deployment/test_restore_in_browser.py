"""A page that stays open while real nodes lose their majority and are recovered by the commands of the guide."""

import shutil
import subprocess
import sys
from contextlib import ExitStack

import httpx2
import pytest
import tomli_w
import trio

from telegraft.harness.chat.registration import claim_secret
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.chromium import chromium, chromium_or_skip

pytestmark = pytest.mark.external

NODES = (1, 2, 3)
LOGIN = {"username": "ann", "password": "seven green teapots"}
START_TIMEOUT_S = 60


def telegraft(*arguments):
    done = subprocess.run(
        [sys.executable, "-P", "-m", "telegraft.impl", *map(str, arguments)], capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def start(stack, config):
    process = stack.enter_context(
        subprocess.Popen([sys.executable, "-P", "-m", "telegraft.impl", "node", "--config", config])
    )
    stack.callback(process.kill)
    return process


def test_an_open_page_shows_the_messages_of_the_recovered_cluster(tmp_path):
    chromium_or_skip()
    ports, configs = free_ports(2 * len(NODES)), {}
    urls = {node: f"http://127.0.0.1:{ports[node - 1]}" for node in NODES}
    peers = {node: f"127.0.0.1:{ports[node + 2]}" for node in NODES}
    for node in NODES:
        configs[node] = tmp_path / f"node-{node}.toml"
        config = {"cluster": "chat", "node_id": node, "data_dir": f"data-{node}", "peer": peers[node]}
        config |= {"http": urls[node].removeprefix("http://"), "peers": {str(one): peers[one] for one in NODES}}
        configs[node].write_text(tomli_w.dumps(config | {"peer_urls": {str(one): urls[one] for one in NODES}}))
        telegraft("init", "--config", configs[node])

    def call(method, path, body=None):
        return http.request(method, urls[1] + path, json=body).raise_for_status().json()

    def say(text):
        call("PUT", f"/v1/chats/{chat}/messages/{text}", {"text": text})

    def shows(text):
        page.locator(".messages").get_by_text(text).wait_for(timeout=START_TIMEOUT_S * 1000)

    def kill(*nodes):
        for node in nodes:
            processes[node].kill()
            processes[node].wait()

    with ExitStack() as stack:
        http = stack.enter_context(httpx2.Client(timeout=START_TIMEOUT_S))
        processes = {node: start(stack, configs[node]) for node in NODES}
        telegraft("cluster", "health", "--cluster", urls[1], "--wait", START_TIMEOUT_S)
        claim = trio.run(claim_secret, [tmp_path / "data-1"])
        call("POST", "/v1/users", LOGIN | {"join_secret": claim})
        http.headers["Authorization"] = f"Bearer {call('POST', '/v1/sessions', LOGIN)['token']}"
        chat = call("POST", "/v1/chats", {"name": "tea"})["chat_id"]
        say("kept")

        browser = stack.enter_context(chromium())
        page, errors = browser.new_page(), []
        page.on("pageerror", lambda error: errors.append(error))
        page.goto(f"{urls[1]}/#{chat}")
        page.get_by_label("Username").fill(LOGIN["username"])
        page.get_by_label("Password").fill(LOGIN["password"])
        page.keyboard.press("Enter")
        shows("kept")

        telegraft("cluster", "health", "--cluster", urls[1], "--wait", START_TIMEOUT_S)
        kill(3)  # the survivor falls behind
        for _ in range(10 * START_TIMEOUT_S):
            if call("GET", "/v1/status")["leader_id"] in (1, 2):
                break
            page.wait_for_timeout(100)
        say("lost")
        shows("lost")
        page.locator("textarea").fill("a draft")
        kill(1, 2)

        assert "are lost" in telegraft("backup", tmp_path / "backup", "--config", configs[3])
        for node in NODES:
            shutil.rmtree(tmp_path / f"data-{node}")
            telegraft("restore", tmp_path / "backup", "--config", configs[node], "--same-name", "--keep-tokens")
        for node in NODES:
            start(stack, configs[node])
        telegraft("cluster", "health", "--cluster", urls[1], "--wait", START_TIMEOUT_S)
        say("fresh")
        shows("fresh")
        assert page.locator(".messages .text").all_inner_texts() == ["kept", "fresh"]
        assert page.locator("textarea").input_value() == "a draft"
        assert errors == []
