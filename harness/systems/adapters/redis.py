"""Adapter for Redis 7 or Valkey, with one master, its replicas and a Sentinel on each node.

Replication is asynchronous, so a failover loses acknowledged writes, and runs with partitions are expected to be
*invalid*. With the option ``min-replicas``, a master rejects writes after a second without replicas, and loses fewer.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, ClassVar

lazy import redis
lazy from redis.backoff import NoBackoff
lazy from redis.retry import Retry

from telegraft.harness.systems.adapters import executables
from telegraft.harness.systems.system import HOST, NotDone, Site, System
from telegraft.impl.runtime.extras import missing_extra

GROUP = "tested"

DOWN_AFTER_MS = 1000
FAILOVER_TIMEOUT_MS = 5000

TIMEOUT_S = 1.5
STATUS_TIMEOUT_S = 0.8

COMPARE_AND_SET = """
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2])
return 1
"""


class Redis(System):
    name = "redis"
    ports = ("redis", "sentinel")
    models = ("set", "register", "cas-register", "kv")
    options: ClassVar[Mapping[str, str]] = {
        "min-replicas": "a master without a reachable replica rejects writes",
        "everysec": "sync once a second (the Redis default), not before each acknowledgement",
    }
    expected: ClassVar[Mapping[str, str]] = dict.fromkeys(("", *options), "invalid")
    fault_s = (5.0, 8.0)
    max_value_bytes = 65_536

    program = "redis-server"
    install_hint = "(its service need not run)"

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        server = site.directory / "server.conf"
        sentinel = site.directory / "sentinel.conf"
        if not server.exists():  # both programs rewrite these files with their state
            # Redis does not sync this directory's name, so it would be durable only if Sentinel happened to do so.
            (site.directory / "appendonlydir").mkdir(exist_ok=True)
            first = site.sites[min(site.sites)]
            lines = [
                f"bind {HOST}",
                f"port {site.bind['redis']}",
                "dir .",
                f"replica-announce-ip {HOST}",
                f"replica-announce-port {site.advertise['redis']}",
                "appendonly yes",
                f"appendfsync {'everysec' if self.is_on('everysec') else 'always'}",
                "repl-timeout 5",
                "repl-ping-replica-period 1",
            ]
            if first is not site:
                lines.append(f"replicaof {HOST} {first.advertise['redis']}")
            if self.is_on("min-replicas"):
                lines += ["min-replicas-to-write 1", "min-replicas-max-lag 1"]
            server.write_text("\n".join(lines) + "\n")
            lines = [
                f"bind {HOST}",
                f"port {site.bind['sentinel']}",
                "dir .",
                f"sentinel announce-ip {HOST}",
                f"sentinel announce-port {site.advertise['sentinel']}",
                f"sentinel monitor {GROUP} {HOST} {first.advertise['redis']} {len(site.sites) // 2 + 1}",
                f"sentinel down-after-milliseconds {GROUP} {DOWN_AFTER_MS}",
                f"sentinel failover-timeout {GROUP} {FAILOVER_TIMEOUT_MS}",
            ]
            sentinel.write_text("\n".join(lines) + "\n")
        path = executables.find(self.program)
        # Redis expands the absolute path of its configuration as a pattern, and uses its defaults if nothing matches.
        folder = "/proc/self/cwd" if set("*?[") & set(str(site.directory)) else site.directory
        return [[path, f"{folder}/{server.name}"], [path, f"{folder}/{sentinel.name}", "--sentinel"]]

    def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        for site in sites.values():
            with _open_client(site.bind["sentinel"], STATUS_TIMEOUT_S) as sentinel:
                known = sentinel.execute_command("SENTINEL", "REPLICAS", GROUP)
                if len(known) != len(sites) - 1 or not sentinel.execute_command("SENTINEL", "CKQUORUM", GROUP):
                    return False
            with _open_client(site.bind["redis"], STATUS_TIMEOUT_S) as server:
                state = server.info("replication")
                if state.get("master_link_status") != "up" and state.get("connected_slaves") != len(sites) - 1:
                    return False
        return self.leader(sites) is not None

    def leader(self, sites: Mapping[int, Site]) -> int | None:
        """Return the master according to a majority of the sentinels, or None."""
        named: Counter[int] = Counter()
        for site in sites.values():
            with suppress(Exception):  # this sentinel is down
                named[_master(site.bind["sentinel"])] += 1
        port, votes = (named.most_common(1) or [(0, 0)])[0]
        return _node_of(port, sites) if votes > len(sites) // 2 else None

    def connect(self, site: Site) -> Any:
        """Connect to the master that this node's Sentinel names. Raise ``NotDone`` if that server is not a master."""
        port = _master(site.advertise["sentinel"])
        connection = _open_client(port, TIMEOUT_S)
        if connection.execute_command("ROLE")[0] != "master":
            connection.close()
            raise NotDone("the node reported by the sentinel is not a master")
        connection.node = _node_of(port, site.sites)
        return connection

    def close(self, connection: Any) -> None:
        connection.close()

    def ask(self, connection: Any, f: str, key: str, value: Any) -> Any:
        try:
            if self.model == "set":
                if f == "read":
                    return [int(self.unpad(element)) for element in connection.smembers(key)]
                connection.sadd(key, self.pad(value))
                return None
            if f in ("read", "get"):
                found = connection.get(key)
                if f == "get":
                    return self.unpad(found or "")
                return None if found is None else int(self.unpad(found))
            if f == "cas":
                return connection.eval(COMPARE_AND_SET, 1, key, *map(self.pad, value)) == 1
            connection.set(key, self.pad(value))
        except redis.ResponseError as error:
            raise NotDone(str(error)) from error
        return None

    def missing(self) -> str:
        if not executables.find(self.program):
            return f"{self.program} is not installed: `apt install {self.program}` {self.install_hint}"
        return missing_extra("systems", "redis")

    def version(self) -> str:
        return executables.version(executables.find(self.program), "--version")


class Valkey(Redis):
    name = "valkey"
    program = "valkey-server"
    install_hint = f"{Redis.install_hint}, or the conda-forge package valkey-server"


def _open_client(port: int, timeout_s: float) -> Any:
    """Open a connection without retries, since a retried write could be applied after its call has ended."""
    return redis.Redis(
        HOST,
        port,
        socket_timeout=timeout_s,
        socket_connect_timeout=timeout_s,
        decode_responses=True,
        single_connection_client=True,
        retry=Retry(NoBackoff(), 0),
    )


def _master(sentinel: int) -> int:
    """Return the master's port according to this sentinel."""
    with _open_client(sentinel, STATUS_TIMEOUT_S) as connection:
        return int(connection.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", GROUP)[1])


def _node_of(port: int, sites: Mapping[int, Site]) -> int | None:
    return next((node for node, site in sites.items() if site.advertise["redis"] == port), None)
