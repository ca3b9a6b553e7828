"""Runs real nodes behind nginx, with the shipped configuration edited as docs/operations/reverse_proxy.md says."""

import os
import re
import socket
import ssl
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager

import httpx2
import tomli_w

from telegraft.harness.chat.registration import open_registration
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.tests.deployment.programs import DEPLOY, program

TELEGRAFT = [sys.executable, "-P", "-m", "telegraft.impl"]
PUBLIC_NAME = "chat.example.org"
START_TIMEOUT_S = 60


def wait_until(condition):
    deadline = time.monotonic() + START_TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def is_listening(port, host="127.0.0.1"):
    try:
        socket.create_connection((host, port)).close()
    except ConnectionRefusedError:
        return False
    return True


@contextmanager
def running(command, log):
    with log.open("a") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            yield process
        finally:
            process.terminate()


def certify(folder, *nodes):
    subprocess.run([*TELEGRAFT, "certs", "--dir", folder, "chat", *nodes], check=True, capture_output=True)


class Nginx:
    """A running proxy."""

    def __init__(self, port, ca):
        self.port = port
        self.url = f"https://127.0.0.1:{port}"
        self.tls = ssl.create_default_context(cafile=ca)

    def client(self, address="127.0.0.1"):
        """Return an HTTP client that connects from this loopback address."""
        transport = httpx2.HTTPTransport(verify=self.tls, local_address=address)
        return httpx2.Client(base_url=self.url, transport=transport, timeout=30, trust_env=False)


@contextmanager
def nginx(folder, addresses, node_ca=None):
    """Run nginx in front of three addresses, which serve HTTPS if ``node_ca`` is given."""
    executable, [port] = program("nginx"), free_ports(1)
    certify(folder / "public", "1=127.0.0.1")
    edits = {
        "listen 443": f"listen 127.0.0.1:{port}",
        "listen [::]:443 ssl http2;": "",
        "/etc/nginx/telegraft/public.pem": f'"{folder}/public/node-1.pem"',
        "/etc/nginx/telegraft/public.key": f'"{folder}/public/node-1.pem"',
        "/var/log/nginx/access.log": "access.log",
        "/etc/nginx/telegraft/ca.pem": f'"{node_ca}"',
        **{f"10.0.0.{number}:8101": address for number, address in enumerate(addresses, 1)},
    }
    site = (DEPLOY / "nginx" / "telegraft.conf").read_text()
    for old, new in edits.items():
        assert old in site
        site = site.replace(old, new)
    if node_ca is None:
        site = re.sub(r"(?m)^ *proxy_ssl.*\n", "", site).replace("proxy_pass https://", "proxy_pass http://")
    (folder / "site.conf").write_text(site)
    paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    main = f"daemon off; pid pid; events {{}} http {{ access_log access.log; {paths} include site.conf; }}"
    if os.geteuid() == 0:  # the default user of the workers could not create temporary files in the folder
        main += " user root;"
    (folder / "nginx.conf").write_text(main)
    log = folder / "error.log"
    with running([executable, "-p", folder, "-e", "stderr", "-c", "nginx.conf"], log) as process:
        wait_until(lambda: process.poll() is not None or is_listening(port))
        assert process.poll() is None, log.read_text()
        yield Nginx(port, folder / "public" / "ca.pem")


class Nodes:
    """Three nodes that listen on ``host``, advertise ``name``, and trust a proxy at 127.0.0.1."""

    def __init__(self, folder, *, https=False, host="127.0.0.1", name=None):
        self._folder = folder
        ports = free_ports(6)
        self.addresses = [f"{host}:{port}" for port in ports[:3]]
        self.urls = [f"{'https' if https else 'http'}://{name or host}:{port}" for port in ports[:3]]
        self.ca = folder / "certs" / "ca.pem" if https else None
        self.processes = []
        if https:
            certify(folder / "certs", *(f"{number}={host},{PUBLIC_NAME}" for number in "123"))
        peers = {str(number): f"127.0.0.1:{port}" for number, port in enumerate(ports[3:], 1)}
        for number, address in zip(peers, self.addresses, strict=True):
            config = {
                "cluster": "chat",
                "node_id": int(number),
                "data_dir": f"data{number}",
                "http": address,
                "peer": peers[number],
                "peers": peers,
                "peer_urls": dict(zip(peers, self.urls, strict=True)),
                "proxies": ["127.0.0.0/31"],
            }
            config |= {"http_certificate": f"certs/node-{number}.pem"} if https else {}
            config |= {"http_allow_plain": True} if name and not https else {}  # a name counts as beyond loopback
            (folder / f"{number}.toml").write_text(tomli_w.dumps(config))

    @contextmanager
    def run(self):
        with ExitStack() as self._stack:
            for number in "123":
                config = self._folder / f"{number}.toml"
                subprocess.run([*TELEGRAFT, "init", "--config", config], check=True, capture_output=True)
                self.processes.append(self._start(number))
            for address in self.addresses:
                host, _, port = address.rpartition(":")
                wait_until(lambda host=host, port=port: is_listening(int(port), host.strip("[]")))
            wait_until(lambda: any(self._folder.glob("data*/first-administrator")))
            yield self

    def open_registration(self):
        tls = self.ca and ssl.create_default_context(cafile=self.ca)
        urls = [f"{'https' if tls else 'http'}://{address}" for address in self.addresses]  # a name may not resolve
        open_registration(urls, [self._folder / f"data{number}" for number in "123"], tls)

    def _start(self, number):
        command = [*TELEGRAFT, "node", "--config", self._folder / f"{number}.toml"]
        return self._stack.enter_context(running(command, self._folder / f"{number}.log"))

    def restart(self, index):
        self.processes[index] = self._start(index + 1)

    def kill(self, index):
        self.processes[index].kill()
        self.processes[index].wait()
