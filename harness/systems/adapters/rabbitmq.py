"""Adapter for RabbitMQ 3.10 with one quorum queue per key, using py-amqp.

Delivery is at least once, so the clients deduplicate through a shared set of dequeued values. A message sent over a
broken connection is invisible until RabbitMQ requeues it. An empty response therefore counts only once the clients have
stopped, the cluster is healthy and no message is unacknowledged.

epmd would reveal the nodes' real ports, so each node uses a small discovery module that returns the proxy ports.

Partitions are handled with ``autoheal``, because with ``pause_minority`` nodes may stay apart permanently after a
pause. If a node is killed during autoheal, the others wait a minute for it.

A node crashes if it joins while the first one is still creating its tables. At the first start, each node therefore
waits for a file that ``is_healthy`` creates once the previous node serves clients.
"""

import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from secrets import token_hex
from threading import Lock
from time import monotonic
from typing import Any, ClassVar

import httpx2
import trio
lazy import amqp

from telegraft.harness.systems.adapters import executables
from telegraft.harness.systems.system import HOST, NotDone, Site, System
from telegraft.impl.runtime.extras import missing_extra

PROGRAM = "/usr/lib/rabbitmq/bin/rabbitmq-server"
"""The one on the PATH is a wrapper that switches to the user and the settings of the system service."""

NODE_FOLDER = Path("/proc/self/cwd")
"""A plain name for the node's directory. RabbitMQ needs absolute paths, and hangs on some characters in them."""

USER = "guest"
"""RabbitMQ's default user, with the same password. It can connect only from localhost."""

CHANNEL = 1
PERSISTENT = 2

MODULE = "tested_ports"
MAY_START = "may-start"

PORTS = """
-module({module}).
-export([start_link/0, register_node/2, register_node/3, address_please/3, port_please/2, port_please/3, names/0,
         names/1]).

start_link() -> ignore.
register_node(_, _) -> {{ok, erlang:system_time(second) band 16#ffffffff}}.
register_node(Name, Port, _) -> register_node(Name, Port).
address_please(Name, _, _) -> {{ok, {{127, 0, 0, 1}}, port(Name), 6}}.
port_please(Name, _) -> {{port, port(Name), 6}}.
port_please(Name, Host, _) -> port_please(Name, Host).
names() -> {{ok, []}}.
names(_) -> names().

{ports}.
"""
"""An Erlang alternative node discovery module. The creation number from ``register_node`` distinguishes restarts."""

CONFIGURATION = """
listeners.tcp.1 = {host}:{client}
management.tcp.ip = {host}
management.tcp.port = {status}
cluster_partition_handling = autoheal
cluster_formation.discovery_retry_limit = 200
{nodes}
collect_statistics_interval = 1000
log.console = true
log.console.level = warning
log.file = false
"""

ADVANCED = "[{aten, [{poll_interval, 1000}]}, {rabbit, [{quorum_tick_interval, 1000}]}]."
"""Makes replicas check their leader every second instead of every 5 s, so that failover happens during a fault.
rabbitmq.conf has no keys for these settings."""

TICK_TIME_S = 6
"""Erlang's failure detection timeout, accurate to 25%. The default is a minute."""

CONNECT_TIMEOUT_S = 0.9
TIMEOUT_S = 1.8
STATUS_TIMEOUT_S = 0.8
SLOW_STATUS_TIMEOUT_S = 4.0

REPORTED_AFTER_S = 4.0
"""Maximum delay until the management API reports an unacknowledged message."""


def name_of(node: int) -> str:
    """Return the Erlang node name."""
    return f"n{node}@{HOST}"


class RabbitMQ(System):
    name = "rabbitmq"
    ports = ("client", "distribution", "status")
    models = ("unordered-queue",)
    options: ClassVar[Mapping[str, str]] = {
        "auto-ack": "messages are acknowledged on delivery, so a broken connection loses them"
    }
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "auto-ack": "invalid"}
    fault_s = (8.0, 12.0)
    patience_s = 240.0
    keeps_startup_names = True  # it does not sync the names of its directories

    def __init__(self, model: str = "", chosen: Mapping[str, str] | None = None) -> None:
        super().__init__(model, chosen)
        self._queues: set[str] = set()  # declared queues
        self._taken: set[int] = set()
        self._lock = Lock()
        self._cookie = token_hex()  # the Erlang cookie, which grants control of the nodes
        self._is_set_up = self._is_quiescent = False
        self._healthy_since_s: float | None = None

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        folder = site.directory
        cookie = folder / ".erlang.cookie"
        if not cookie.exists():
            cookie.touch(0o600)
            cookie.write_text(self._cookie)
            ports = ";\n".join(
                f'port("n{node}") -> {other.advertise["distribution"]}' for node, other in site.sites.items()
            )
            module = PORTS.format(module=MODULE, ports=ports)
            (folder / f"{MODULE}.erl").write_text(module)

            (folder / "enabled_plugins").write_text("[rabbitmq_management].")
            first = min(site.sites)
            joined = () if site.node == first else (first, site.node)  # the first node bootstraps the cluster
            nodes = "\n".join(f"cluster_formation.classic_config.nodes.{node} = {name_of(node)}" for node in joined)
            configuration = CONFIGURATION.format(
                host=HOST, client=site.bind["client"], status=site.bind["status"], nodes=nodes
            )
            (folder / "rabbitmq.conf").write_text(configuration)
            (folder / "advanced.config").write_text(ADVANCED)

        port = site.bind["distribution"]
        arguments = f"-noinput -name {name_of(site.node)} -pa . -kernel inet_dist_use_interface {{127,0,0,1}}"
        arguments += f" -kernel net_ticktime {TICK_TIME_S}"
        arguments += f" -start_epmd false -epmd_module {MODULE} -erl_epmd_port {port}"
        settings = {
            "HOME": NODE_FOLDER,
            "ERL_FLAGS": "-start_epmd false",  # for the programs that a node starts to get the daemon back
            "ERL_EPMD_ADDRESS": HOST,
            "RABBITMQ_ALLOW_INPUT": "1",  # makes the script exec the server
            "RABBITMQ_NODENAME": name_of(site.node),
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_CONF_ENV_FILE": NODE_FOLDER / "none.conf",
            "RABBITMQ_CONFIG_FILE": NODE_FOLDER / "rabbitmq.conf",
            "RABBITMQ_ADVANCED_CONFIG_FILE": NODE_FOLDER / "advanced.config",
            "RABBITMQ_ENABLED_PLUGINS_FILE": NODE_FOLDER / "enabled_plugins",
            "RABBITMQ_MNESIA_BASE": NODE_FOLDER / "data",
            "RABBITMQ_LOG_BASE": NODE_FOLDER / "log",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": arguments,
        }

        compile_ = f"[ -e {MODULE}.beam ] || erlc {MODULE}.erl || exit"
        server = shlex.join(
            ["env", *(f"{name}={value}" for name, value in settings.items()), executables.find(PROGRAM)]
        )
        wait = f"until [ -e {MAY_START} ]; do sleep 0.2; done"
        return [["sh", "-c", f"{compile_}\n{wait}\nexec {server}"]]

    async def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        """Return whether all nodes see each other, and each queue has all replicas and no unacknowledged message."""
        since_s, self._healthy_since_s = self._healthy_since_s, None
        async with _open_client(SLOW_STATUS_TIMEOUT_S) as http:
            for site in sites.values():
                (site.directory / MAY_START).touch()
                await _get_json(http, site, f"health/checks/port-listener/{site.bind['client']}")
            for site in sites.values():
                nodes = await _get_json(http, site, "nodes?columns=name,running")
                if sum(node["running"] for node in nodes) != len(sites):
                    return False
            queues = await _get_json(http, sites[min(sites)], "queues?columns=online,messages_unacknowledged")
        for queue in queues:
            if len(queue.get("online", ())) != len(sites) or queue.get("messages_unacknowledged") != 0:
                return False
        if not self._is_set_up:
            return True
        self._healthy_since_s = monotonic() if since_s is None else since_s
        self._is_quiescent = monotonic() - self._healthy_since_s >= REPORTED_AFTER_S
        return self._is_quiescent

    async def leader(self, sites: Mapping[int, Site]) -> int | None:
        """Return the node that leads the most queues. During a partition, the API calls may time out."""
        led: Counter[str] = Counter()

        async def ask(site: Site) -> None:
            with suppress(httpx2.HTTPError):
                led.update(queue.get("leader", "") for queue in await _get_json(http, site, "queues?columns=leader"))

        async with _open_client() as http, trio.open_nursery() as nursery:
            for site in sites.values():
                nursery.start_soon(ask, site)
        names = {name_of(node): node for node in sites}
        return next((names[name] for name, _ in led.most_common() if name in names), None)

    def set_up(self, sites: Mapping[int, Site]) -> None:
        self._is_set_up = True
        self._queues.clear()

    def connect(self, site: Site) -> Any:
        connection = amqp.Connection(
            f"{HOST}:{site.advertise['client']}", USER, USER, connect_timeout=CONNECT_TIMEOUT_S, read_timeout=TIMEOUT_S
        )
        try:
            connection.connect()
            connection.channel(CHANNEL)
        except BaseException:
            connection.collect()
            raise
        return connection

    def close(self, connection: Any) -> None:
        connection.collect()

    def ask(self, connection: Any, f: str, key: str, value: Any) -> Any:
        channel = connection.channel(CHANNEL)
        try:
            if key not in self._queues:
                channel.queue_declare(key, durable=True, auto_delete=False, arguments={"x-queue-type": "quorum"})
                self._queues.add(key)
            if f == "dequeue":
                return self._take(channel, key)
        except Exception as error:  # nothing is sent yet, or nothing is taken
            raise NotDone(str(error) or type(error).__name__) from error
        message = amqp.Message(str(value), delivery_mode=PERSISTENT)
        channel.basic_publish_confirm(message, routing_key=key, mandatory=True, confirm_timeout=TIMEOUT_S)
        return None

    def _take(self, channel: Any, queue: str) -> int | None:
        """Dequeue the next value, skipping duplicates."""
        counts_as_acknowledged = self.is_on("auto-ack")
        while message := channel.basic_get(queue, no_ack=counts_as_acknowledged):
            value = int(message.body)
            with self._lock:
                is_new = value not in self._taken
                self._taken.add(value)
            if not counts_as_acknowledged:
                with suppress(Exception):  # a redelivery is skipped as a duplicate
                    channel.basic_ack(message.delivery_tag)
            if is_new:
                return value
        if not self._is_quiescent:
            raise NotDone("the queue is empty, but messages may come back from broken connections")
        return None

    def missing(self) -> str:
        if not executables.find(PROGRAM):
            return "RabbitMQ is not installed: `apt install rabbitmq-server` (its service need not run)"
        return missing_extra("systems", "amqp")

    def version(self) -> str:
        """Read the version from the installation path, since querying the server takes seconds."""
        version = executables.VERSION.search(str(Path(executables.find(PROGRAM)).resolve()))
        return version[0] if version else ""


def _open_client(timeout_s: float = STATUS_TIMEOUT_S) -> httpx2.AsyncClient:
    return httpx2.AsyncClient(timeout=timeout_s, trust_env=False, auth=(USER, USER))


async def _get_json(http: httpx2.AsyncClient, site: Site, what: str) -> Any:
    """Query a node's management API. Raises ``HTTPError``."""
    answer = await http.get(f"http://{HOST}:{site.bind['status']}/api/{what}")
    return answer.raise_for_status().json()
