"""Adapter for ZooKeeper 3.8, using kazoo.

A node serves reads from local, possibly stale, state, so each read is preceded by ``sync``. The option ``plain-reads``
omits it.
"""

import socket
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

lazy from kazoo.client import KazooClient
lazy from kazoo.exceptions import BadVersionError, NodeExistsError, NoNodeError

from telegraft.harness.systems.adapters import executables
from telegraft.harness.systems.system import HOST, NotDone, Site, System
from telegraft.impl.runtime.extras import missing_extra

JARS = Path("/usr/share/java")

TICK_MS = 500
SESSION_TIMEOUT_S = 4.0
CONNECT_TIMEOUT_S = 0.9
TIMEOUT_S = 1.2
STATUS_TIMEOUT_S = 0.5

LEADING_MODES = ("leader", "standalone")


class ZooKeeper(System):
    name = "zookeeper"
    ports = ("client", "quorum", "election")
    models = ("cas-register", "register", "kv")
    options: ClassVar[Mapping[str, str]] = {"plain-reads": "reads skip the preceding sync, so they may be stale"}
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "plain-reads": "invalid"}
    fault_s = (4.0, 7.0)
    max_value_bytes = 65_536
    keeps_startup_names = True  # it does not sync the name of its directory version-2
    uncut = ("election",)  # nodes advertise their real election port; it carries only votes

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        (site.directory / "data").mkdir(exist_ok=True)
        (site.directory / "data" / "myid").write_text(str(site.node))
        lines = [
            f"tickTime={TICK_MS}",
            "initLimit=10",
            "syncLimit=8",
            "dataDir=./data",
            f"clientPort={site.bind['client']}",
            f"clientPortAddress={HOST}",
            "admin.enableServer=false",
            "4lw.commands.whitelist=srvr",
        ]
        for node, other in site.sites.items():
            lines.append(f"server.{node}={site.host_of(node)}:{other.bind['quorum']}:{other.bind['election']}")
        configuration = site.directory / "zoo.cfg"
        configuration.write_text("\n".join(lines) + "\n")
        jars = ":".join(str(JARS / f"{name}.jar") for name in ("zookeeper", "slf4j-simple"))
        server = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        return [[executables.find("java"), "-Xmx256m", "-cp", jars, server, f"./{configuration.name}"]]

    def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        modes = sorted(_status(site).get("Mode", "") for site in sites.values())
        return modes[:-1] == ["follower"] * (len(sites) - 1) and modes[-1] in LEADING_MODES

    def leader(self, sites: Mapping[int, Site]) -> int | None:
        return next((node for node, site in sites.items() if _status(site).get("Mode") in LEADING_MODES), None)

    def connect(self, site: Site) -> Any:
        address = f"{HOST}:{site.advertise['client']}"
        connection = KazooClient(address, timeout=SESSION_TIMEOUT_S)
        try:
            connection.start(CONNECT_TIMEOUT_S)
        except BaseException:
            self.close(connection)
            raise
        return connection

    def close(self, connection: Any) -> None:
        connection.stop()
        connection.close()

    def ask(self, connection: Any, f: str, key: str, value: Any) -> Any:
        if not connection.connected:
            raise NotDone("the connection is lost")
        path = f"/{key}"
        if f in ("read", "get"):
            stored, _ = self._read(connection, path)
            text = self.unpad(stored)
            if f == "get":
                return text
            return int(text) if text else None
        if f == "cas":
            return self._compare_and_set(connection, path, *map(self.pad, value))
        self._write(connection, path, self.pad(value))
        return None

    def _read(self, connection: Any, path: str) -> tuple[str, int | None]:
        """Return the value and its version, which is None for a missing znode."""
        if not self.is_on("plain-reads"):
            connection.sync_async(path).get(timeout=TIMEOUT_S)
        try:
            text, state = connection.get_async(path).get(timeout=TIMEOUT_S)
        except NoNodeError:
            return "", None
        return text.decode(), state.version

    def _write(self, connection: Any, path: str, text: str) -> None:
        try:
            connection.set_async(path, text.encode()).get(timeout=TIMEOUT_S)
        except NoNodeError:
            try:
                connection.create_async(path, text.encode()).get(timeout=TIMEOUT_S)
            except NodeExistsError:  # created concurrently
                connection.set_async(path, text.encode()).get(timeout=TIMEOUT_S)

    def _compare_and_set(self, connection: Any, path: str, old: str, new: str) -> bool:
        while True:
            text, version = self._read(connection, path)
            if text != old:
                return False
            try:
                if version is None:
                    connection.create_async(path, new.encode()).get(timeout=TIMEOUT_S)
                else:
                    connection.set_async(path, new.encode(), version).get(timeout=TIMEOUT_S)
            except BadVersionError, NodeExistsError:  # concurrent write: retry
                continue
            return True

    def missing(self) -> str:
        if not executables.find("java") or not (JARS / "zookeeper.jar").exists():
            return "ZooKeeper is not installed: `apt install zookeeper default-jre-headless`"
        return missing_extra("systems", "kazoo")

    def version(self) -> str:
        found = [executables.VERSION.search(path.name) for path in JARS.glob("zookeeper-[0-9]*.jar")]
        return next((match[0] for match in found if match), "")


def _status(site: Site) -> dict[str, str]:
    """Return the fields of a node's ``srvr`` response, or an empty dict if it does not respond."""
    try:
        with socket.create_connection((HOST, site.bind["client"]), STATUS_TIMEOUT_S) as connection:
            connection.sendall(b"srvr")
            text = b"".join(iter(lambda: connection.recv(4096), b""))
    except OSError:
        return {}
    pairs = (line.partition(": ") for line in text.decode(errors="replace").splitlines())
    return {name: value for name, _, value in pairs}
