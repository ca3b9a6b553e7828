"""The Patroni adapter's order of startup."""

import json
import subprocess
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from telegraft.harness.systems.adapters import executables, postgresql
from telegraft.harness.systems.adapters.patroni import Patroni
from telegraft.harness.systems.system import HOST, Site


@pytest.mark.long
def test_patroni_starts_only_when_etcd_has_decided_its_version(tmp_path, monkeypatch):
    versions = ["not_decided", "3.4.0"]

    class Etcd(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"etcdcluster": versions.pop(0)}).encode())

    monkeypatch.setattr(executables, "find", lambda *_: "echo")
    monkeypatch.setattr(postgresql, "switch_user_command", lambda *_: [])
    monkeypatch.setattr(postgresql, "supported_settings", dict)
    with HTTPServer((HOST, 0), Etcd) as etcd:
        etcd.timeout = 0.05
        ports = dict.fromkeys(Patroni.ports, etcd.server_port)
        site = Site(1, tmp_path, ports, ports)
        site.sites = {1: site}
        with subprocess.Popen(Patroni().commands(site)[0], stdout=subprocess.PIPE, text=True) as process:
            while process.poll() is None:
                etcd.handle_request()
            assert process.stdout.read().endswith("patroni.json\n")

    assert versions == []
