"""Runs a cluster of one real node, for browser tests that inject no faults into nodes."""

import secrets
from contextlib import contextmanager

import httpx2
import tomli_w

from telegraft.harness.chat.registration import open_registration
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.nginx import TELEGRAFT, is_listening, running, wait_until


class SingleNode:
    def __init__(self, url, folder):
        self.url = url
        self._claim_file = folder / "data" / "first-administrator"

    def call(self, token, method, path, **body):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        response = httpx2.request(
            method, f"{self.url}/v1{path}", headers=headers, json=body or None, trust_env=False, timeout=30
        )
        return response.raise_for_status().json()

    def claim_secret(self):
        wait_until(self._claim_file.exists)
        return self._claim_file.read_text().strip()

    def open_registration(self):
        open_registration([self.url], [self._claim_file.parent])

    def new_account(self, **registration):
        """Register a user, and return the response to its login."""
        login = {"username": f"user-{secrets.token_hex(3)}", "password": secrets.token_urlsafe()}
        self.call(None, "POST", "/users", **login, **registration)
        return self.call(None, "POST", "/sessions", **login)


@contextmanager
def single_node(folder, **options):
    http, peer = free_ports(2)
    config = folder / "node.toml"
    addresses = {"http": f"127.0.0.1:{http}", "peer": f"127.0.0.1:{peer}"}
    config.write_text(tomli_w.dumps({"cluster": "chat", "node_id": 1, "data_dir": "data", **addresses, **options}))

    url = f"http://127.0.0.1:{http}"
    with running([*TELEGRAFT, "node", "--bootstrap", "--config", config], folder / "node.log"):
        wait_until(lambda: is_listening(http) and httpx2.get(f"{url}/readyz", trust_env=False).is_success)
        yield SingleNode(url, folder)
