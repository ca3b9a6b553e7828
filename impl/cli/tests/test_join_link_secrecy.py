"""A real node neither stores, logs nor echoes the secret of a join link, even if it is sent to the wrong place."""

import os
import subprocess
import sys
from contextlib import contextmanager

import httpx2
import pytest
from typer.testing import CliRunner

from telegraft import RequestRejected, SyncClient, Unsendable
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.impl.cli.app import app

PASSWORD = "kq7 zebra wolke 91"


@contextmanager
def running_node(folder):
    http, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    options = {"cluster": "tea", "node_id": 1, "http": http, "peer": peer, "data_dir": folder / "data"}
    options |= {"trace_file": folder / "trace", "trust_user_header": True}
    variables = {f"TELEGRAFT_{name.upper()}": str(value) for name, value in options.items()}
    assert CliRunner().invoke(app, ["init"], env=variables).exit_code == 0

    command = [sys.executable, "-P", "-m", "telegraft.impl", "node"]
    with (
        (folder / "log").open("w") as log,
        subprocess.Popen(command, env=os.environ | variables, stdout=log, stderr=log) as node,
    ):
        try:
            yield f"http://{http}"
        finally:
            node.terminate()


def responses_to_mistakes(url, token, secret):
    with httpx2.Client(base_url=url, headers={"Authorization": f"Bearer {token}"}, trust_env=False, timeout=30) as http:
        for path in ("/%23join/", "/join/", "/v1/join-links/", "/v1/join-offers/", "/v1/join-offers?secret="):
            yield from (http.request(method, path + secret).text for method in ("GET", "POST", "DELETE"))
        for path, field in (("/v1/join-offers", "secret"), ("/v1/users", "join_secret"), ("/v1/users", "link")):
            yield from (http.post(path, json={field: value}).text for value in (secret, [secret], secret * 5))
            yield http.post(path, content=f'{{"{field}": {secret}').text
        yield from (http.get(path).text for path in ("/metrics", "/v1/join-links", "/v1/users/me/export"))


@pytest.mark.long
def test_secret_of_a_used_link_is_in_no_file_response_or_error(tmp_path):
    with running_node(tmp_path) as url, SyncClient([url], timeout_s=60) as anyone:
        anyone.register("ann", PASSWORD)
        ann = anyone.log_in("ann", PASSWORD)
        ann.set_administrator(ann.user_id)
        ann.set_registration(True)
        chat = ann.create_chat("tea").chat_id
        link = ann.create_join_link([chat], label="team")
        assert link.url == f"{url}/#join/{link.secret}"
        assert anyone.join_offer(link.secret).chats[0].chat_id == chat
        assert anyone.register("bob", PASSWORD, join_link=link.url).user_id in ann.members(chat).user_ids
        assert [(one.label, one.chat_ids, one.uses) for one in ann.join_links()] == [("team", (chat,), 1)]

        shown = [repr(link), *responses_to_mistakes(url, ann.token, link.secret)]
        ann.revoke_join_link(link.link_id)
        for call in (anyone.join_offer, ann.revoke_join_link, SyncClient):
            with pytest.raises((RequestRejected, Unsendable)) as raised:
                call(link.url)
            shown.append(repr(raised.value))
        for command in ("auth revoke-link", "chat bob --join", "cluster health --cluster"):
            result = CliRunner().invoke(app, [*command.split(), link.url])
            assert result.exit_code == 2
            shown.append(result.output)

        health = CliRunner().invoke(app, ["cluster", "health", "--cluster", url])
        assert "registration is open" in health.stderr
        assert (health.exit_code, "registration" in health.stdout) == (0, False)
    doctor = CliRunner().invoke(app, ["doctor", str(tmp_path / "data")])
    assert "access: login is required\n    registration is open" in doctor.stdout
    assert doctor.exit_code == 0

    assert (tmp_path / "trace").stat().st_size > 0
    shown += [file.read_text("latin-1") for file in tmp_path.rglob("*") if file.is_file()]
    assert [text[:300] for text in shown if link.secret[:12] in text] == []
