"""The recipes of docs/webhooks.md, run as written against three nodes behind nginx."""

import os
import re
import shlex
import subprocess

import pytest

from harness.tests.deployment import nginx as proxies
from harness.tests.deployment.nginx import TELEGRAFT, Nodes, nginx
from harness.tests.deployment.programs import DEPLOY, program
from impl.client.client import SyncClient

pytestmark = pytest.mark.deploy

PAGE = (DEPLOY.parent / "docs" / "webhooks.md").read_text(encoding="utf-8")
CREATE, POST = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
(LOCATION,) = re.findall(r"```nginx\n(.*?)```", PAGE, re.DOTALL)
PASSWORD = "kq7 zebra wolke 91"


def shell(script, **variables):
    """Run a script in which every password prompt is answered, and return its last line of output."""
    start = f'set -e; telegraft() {{ echo "{PASSWORD}" | {shlex.join(TELEGRAFT)} "$@"; }}\n'
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    done = subprocess.run(["sh", "-c", start + script], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()[-1]


def test_a_bot_posts_each_event_once_and_a_secret_url_posts_for_it(tmp_path, monkeypatch):
    for name in ("curl", "jq", "nginx"):
        program(name)
    with Nodes(tmp_path).run() as nodes, SyncClient(nodes.urls, timeout_s=30) as anyone:
        anyone.create_user("ann", password=PASSWORD)
        ann = anyone.log_in("ann", PASSWORD)
        chat = ann.create_chat("builds").chat_id
        variables = {"TELEGRAFT_URL": nodes.urls[1], "CHAT": chat}
        token = shell(CREATE + 'echo; echo "$BOT_TOKEN"', **variables)
        first, again = (shell(POST, BOT_TOKEN=token, BUILD="17", **variables) for _ in range(2))
        assert first == again

        location = LOCATION.replace("BOT_TOKEN", token).replace("CHAT", str(chat))
        site = (DEPLOY / "nginx" / "telegraft.conf").read_text().replace("    location / {", f"{location}location / {{")
        (tmp_path / "nginx").mkdir()
        (tmp_path / "nginx" / "telegraft.conf").write_text(site)
        monkeypatch.setattr(proxies, "DEPLOY", tmp_path)
        nodes.kill(0)
        assert [message.text for message in ann.read(chat, after=2).items] == ["Build **17** failed"]
        with nginx(tmp_path, nodes.addresses) as proxy, proxy.client() as sender:
            assert [sender.post("/hooks/SECRET", json={"text": "up"}).status_code for _ in range(3)] == [201] * 3
            assert sender.get("/hooks/SECRET").status_code == 403
            assert sender.post("/hooks/other", json={"text": "up"}).status_code == 404
        assert [message.text for message in ann.read(chat, after=3).items] == ["up"] * 3
