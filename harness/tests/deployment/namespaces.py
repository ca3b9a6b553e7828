"""Runs containers without an engine, on a bridge that has no connection to the machine's network.

Each is process 1 of its own network, mount and process namespaces, with a read-only root, no capabilities, its volumes
and a hosts file. As in Docker and Kubernetes, it gets a new address at every start, and its name resolves only while
it runs. The programs are those of the checkout, and they run as root.
"""

import ctypes
import itertools
import os
import secrets
import shlex
import signal
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import httpx2
import pytest

from telegraft.harness.tests.deployment.programs import program

CLONE_NEWNET = 0x40000000
SUBNET = "192.0.2"  # reserved for documentation
TIMEOUT_S = 60
UNPRIVILEGED = ["setpriv", "--bounding-set=-all", "--inh-caps=-all", "--no-new-privs"]


def require_namespaces():
    if os.geteuid() or subprocess.run(["unshare", "--net", "--mount", "true"], check=False).returncode:
        pytest.skip("needs root, with permission to create namespaces")


class Engine(ExitStack):
    """Keeps volumes and logs in ``folder``. On exit, ends all processes and deletes all namespaces."""

    def __init__(self, folder):
        super().__init__()
        self._folder, self._ip = folder, program("ip")
        self._prefix, self._numbers = f"telegraft-{secrets.token_hex(4)}", itertools.count(2)
        self._running = {}
        self.addresses = {}
        require_namespaces()
        (folder / "nsswitch.conf").write_text("hosts: files\n")

    def __enter__(self):
        with ExitStack() as on_failure:
            on_failure.push(self)
            self._hub = self.namespace("hub")
            self._configure(self._hub, "link add br0 type bridge", f"addr add {SUBNET}.1/24 dev br0", "link set br0 up")
            self._thread = self.enter_context(ThreadPoolExecutor(1, initializer=self._enter_hub))
            on_failure.pop_all()
        return self

    def _enter_hub(self):
        with open(f"/run/netns/{self._hub}") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0

    def namespace(self, suffix):
        """Create a network namespace that has only loopback, and return its name."""
        name = f"{self._prefix}-{suffix}"
        subprocess.run([self._ip, "netns", "add", name], check=True)
        self.callback(subprocess.run, [self._ip, "netns", "delete", name], check=True)
        self._configure(name, "link set lo up")
        return name

    def _configure(self, namespace, *lines):
        subprocess.run([self._ip, "-n", namespace, "-batch", "-"], input="\n".join(lines), text=True, check=True)

    def volume(self, name):
        """Return a volume's folder. A new one looks like a new ext4 file system."""
        (self._folder / name / "lost+found").mkdir(parents=True, exist_ok=True)
        return self._folder / name

    def _hosts_file(self, host):
        return self._folder / f"{host}.hosts"

    def _publish_names(self):
        lines = "127.0.0.1 localhost\n" + "".join(f"{at} {host}\n" for host, at in self.addresses.items())
        for host in self.addresses:
            with open(os.open(self._hosts_file(host), os.O_WRONLY | os.O_CREAT), "w") as file:  # mounted, so in place
                file.write(lines.ljust(1024, "\n"))

    def _environment(self, container):
        path = os.pathsep.join([str(Path(sys.executable).parent), os.defpath, "/usr/sbin"])
        return {"PATH": path, **container.environment}

    def start(self, container):
        host, number = container.host, next(self._numbers)
        namespace = self.namespace(number)
        link = f"link add veth{number} type veth peer name eth0 netns {namespace}"
        self._configure(self._hub, link, f"link set veth{number} master br0 up")
        self._configure(namespace, f"addr add {SUBNET}.{number}/24 dev eth0", "link set eth0 up")
        self.addresses[host] = f"{SUBNET}.{number}"
        self._publish_names()
        steps = [
            ["mount", "--bind", self._hosts_file(host), "/etc/hosts"],
            ["mount", "--bind", self._folder / "nsswitch.conf", "/etc/nsswitch.conf"],
            *(["mount", "-t", "tmpfs", "tmpfs", parent] for parent in {Path(path).parent for path in container.mounts}),
        ]
        for path, (volume, is_read_only) in container.mounts.items():
            steps += [
                ["mkdir", path],
                ["mount", "-o", "bind,ro" if is_read_only else "bind", self.volume(volume), path],
            ]
        steps += [["mount", "-o", "remount,bind,ro", "/"], ["exec", *UNPRIVILEGED, *container.command]]
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        isolated = ["unshare", "--mount", "--propagation=private", "--pid", "--mount-proc", "--kill-child"]
        with open(self._folder / f"{host}.log", "w") as log:
            process = subprocess.Popen(
                ["nsenter", f"--net=/run/netns/{namespace}", *isolated, "sh", "-ec", script],
                env=self._environment(container),
                cwd="/",
                stdout=log,
                stderr=log,
            )
        self.callback(process.wait)
        self.callback(process.kill)
        self._running[host] = process, number

    def _process_1(self, container):
        process, _ = self._running[container.host]
        assert process.poll() is None, self.log(container)
        return int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())

    def wait(self, container):
        """Wait for a container to exit, take its address away, and return its exit code."""
        process, number = self._running.pop(container.host)
        code = process.wait(TIMEOUT_S)
        self._configure(self._hub, f"link delete veth{number}")
        del self.addresses[container.host]
        self._publish_names()
        return code

    def stop(self, container, number=signal.SIGTERM):
        os.kill(self._process_1(container), number)
        return self.wait(container)

    def log(self, container):
        """Return the output since the container's last start."""
        return (self._folder / f"{container.host}.log").read_text()

    def execute(self, container, *command, stdin="", **variables):
        """Run a command in a running container, like ``docker exec``."""
        return subprocess.run(
            ["nsenter", f"--target={self._process_1(container)}", "--net", "--mount", *UNPRIVILEGED, *command],
            env=self._environment(container) | variables,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )

    def request(self, container, method, path, *, scheme="https", port=8101, **arguments):
        """Send a request from the bridge, verifying the container's certificate. Return None if it does not respond."""
        self._process_1(container)

        def send():
            tls = ssl.create_default_context(cafile=self.volume("certs") / "ca.pem")
            with httpx2.Client(verify=tls, trust_env=False, timeout=15) as http:
                url = f"{scheme}://{self.addresses[container.host]}:{port}{path}"
                return http.request(method, url, extensions={"sni_hostname": container.host}, **arguments)

        try:
            return self._thread.submit(send).result()
        except httpx2.TransportError:
            return None

    def is_ready(self, container):
        """Run the container's health check or readiness probe."""
        probe = container.readiness
        if isinstance(probe, list):
            return self.execute(container, *probe).returncode == 0
        response = self.request(container, "GET", probe["path"], scheme=probe["scheme"].lower(), port=probe["port"])
        return response is not None and response.is_success
