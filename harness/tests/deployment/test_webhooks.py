"""The recipes of docs/chat/webhooks.md, run as written against three nodes with curl, nginx and Alertmanager."""

import os
import re
import shlex
import subprocess

import httpx2
import pytest
import yaml

from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.nginx import TELEGRAFT, Nodes, is_listening, nginx, running, wait_until
from telegraft.harness.tests.deployment.programs import DEPLOY, program
from telegraft.impl.client.sync import SyncClient

pytestmark = pytest.mark.external

PAGE = (DEPLOY.parent / "docs/chat/webhooks.md").read_text(encoding="utf-8")
CREATE, POST = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
PASSWORD = "kq7 zebra wolke 91"


def shell(script, **variables):
    """Run a script in which every password prompt is answered, and return its last line of output."""
    start = f'set -e; telegraft() {{ echo "{PASSWORD}" | {shlex.join(TELEGRAFT)} "$@"; }}\n'
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    done = subprocess.run(["sh", "-c", start + script], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()[-1]


@pytest.fixture
def nodes(tmp_path):
    with Nodes(tmp_path).run() as nodes:
        nodes.open_registration()
        yield nodes


@pytest.fixture
def ann(nodes):
    with SyncClient(nodes.urls, timeout_s=30) as anyone:
        anyone.create_user("ann", password=PASSWORD)
        yield anyone.log_in("ann", PASSWORD)


def texts_in(client, chat):
    return [message.text for message in client.read(chat).items if message.kind == "text"]


def test_webhook_posts_through_any_node_and_no_file_has_its_secret(tmp_path, nodes, ann):
    for name in ("curl", "jq", "nginx"):
        program(name)
    chat = ann.create_chat("builds").chat_id
    path = httpx2.URL(shell(CREATE + 'echo; echo "$WEBHOOK_URL"', TELEGRAFT_URL=nodes.urls[1], CHAT=chat)).path
    secret = path[-40:]
    for url in nodes.urls:
        assert shell(POST, WEBHOOK_URL=url + path, BUILD="17") == "ok"
        assert secret not in httpx2.get(f"{url}/metrics", trust_env=False).text

    nodes.kill(0)
    assert texts_in(ann, chat) == ["Build **17** failed"]
    with nginx(tmp_path, nodes.addresses) as proxy, proxy.client() as sender:
        assert [sender.post(path, json={"text": "up"}).text for _ in range(3)] == ["ok"] * 3
        assert texts_in(ann, chat)[1:] == ["up"] * 3

        assert sender.get(path).status_code == 405
        assert sender.get("/livez", headers={"Referer": proxy.url + path}).status_code == 200
        assert sender.post(path, content=b" " * 300_000).status_code == 413
        assert sender.post(path, headers={"Cookie": "a" * 10_000}).status_code == 400
        nodes.kill(1)
        nodes.kill(2)
        for target in (path, path, path.replace("webhooks", "hooks"), "/readyz"):
            assert sender.post(target, json={"text": "up"}).status_code == 502

    assert '"POST /v1/webhooks/[redacted] HTTP/1.1" 502' in (tmp_path / "access.log").read_text()
    assert "/readyz" in (tmp_path / "error.log").read_text()
    assert [file for file in tmp_path.rglob("*") if file.is_file() and secret.encode() in file.read_bytes()] == []


def shipped_alerts():
    """Return one alert for each rule, as Prometheus would send it."""
    rules = re.sub(r"\{\{.*?\}\}", "node_1", (DEPLOY / "prometheus" / "alerts.yml").read_text())
    return [
        {"labels": {"alertname": rule["alert"], **rule["labels"]}, "annotations": rule["annotations"]}
        for rule in yaml.safe_load(rules)["groups"][0]["rules"]
    ]


def test_alertmanager_delivers_every_shipped_alert_across_a_leader_kill(tmp_path, nodes, ann):
    executable = program("prometheus-alertmanager")
    chat = ann.create_chat("alerts").chat_id
    token = ann.make_token("alerts", scope="webhook", chat_id=chat)
    leader = ann.status().leader_id - 1
    (tmp_path / "webhook-url").write_text(f"{nodes.urls[leader - 1]}/v1/webhooks/{token}\n")
    config = tmp_path / "alertmanager.yml"
    config.write_text((DEPLOY / "prometheus" / config.name).read_text().replace("/etc/prometheus", str(tmp_path)))
    (port,) = free_ports(1)
    addresses = [f"--web.listen-address=127.0.0.1:{port}", "--cluster.listen-address="]
    command = [executable, f"--config.file={config}", f"--storage.path={tmp_path / 'alertmanager'}", *addresses]
    alerts = shipped_alerts()

    with running(command, tmp_path / "alertmanager.log"):
        wait_until(lambda: is_listening(port))
        nodes.kill(leader)
        overdue = [alert | {"startsAt": "2020-01-01T00:00:00Z"} for alert in alerts]  # sent during the election
        httpx2.post(f"http://127.0.0.1:{port}/api/v2/alerts", json=overdue, trust_env=False).raise_for_status()
        wait_until(lambda: len(set(texts_in(ann, chat))) == len(alerts))

    assert ann.chat(chat).notifications >= len(alerts)
    shown = "\n".join(texts_in(ann, chat))
    for alert in alerts:
        assert "**[{alertname}](http".format(**alert["labels"]) in shown
        assert (
            "**Firing ({severity}):** {summary}\n{description}".format(**alert["labels"], **alert["annotations"])
            in shown
        )
