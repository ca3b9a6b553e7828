"""Adapter for PostgreSQL with automatic failover by Patroni.

Each node runs PostgreSQL, Patroni and an etcd member. The leader lock has a TTL of 20 s, Patroni's minimum, so failover
takes that long. With ``synchronous_mode``, only a standby that has every acknowledged write is promoted. Clients find
the primary through their node's Patroni, as load balancers do.
"""

import json
import shutil
import sys
import urllib.request
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar

from telegraft.harness.systems.adapters import executables, patroni_node, postgresql, sql
from telegraft.harness.systems.adapters.etcd import INSTALL_HINT, Etcd
from telegraft.harness.systems.adapters.postgresql import Connection, PostgreSQL
from telegraft.harness.systems.system import HOST, NotDone, Site

LOCK_S = 20

STATUS_TIMEOUT_S = 1.0

WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Patroni(PostgreSQL):
    name = "patroni"
    ports = ("sql", "status", "client", "peer")  # the last two are etcd's
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "standby-reads": "invalid", "checkpoints": "valid"}
    has_leader = True
    fault_s = (LOCK_S + 5.0, LOCK_S + 10.0)

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        config = site.directory / "patroni.json"  # which is YAML as well
        config.write_text(json.dumps(self._config(site), indent=2))
        patroni = [*postgresql.switch_user_command(site.directory), executables.find("patroni"), str(config)]
        launcher = [sys.executable, "-I", "-S", patroni_node.__file__, f"{HOST}:{site.bind['client']}"]
        return [[*launcher, *patroni], *Etcd().commands(site), *self._checkpoint_commands(site)]

    def _config(self, site: Site) -> dict[str, Any]:
        def address(ports: Mapping[str, int], port: str) -> str:
            return f"{HOST}:{ports[port]}"

        return {
            "scope": "tested",
            "name": f"n{site.node}",
            "restapi": {"listen": address(site.bind, "status"), "connect_address": address(site.advertise, "status")},
            # With "use_proxies", Patroni contacts only the local etcd member.
            "etcd3": {"hosts": [address(site.bind, "client")], "use_proxies": True},
            "bootstrap": {
                "dcs": {
                    "ttl": LOCK_S,
                    "loop_wait": 1,
                    "retry_timeout": 3,
                    "synchronous_mode": True,
                    "postgresql": {
                        "use_pg_rewind": True,
                        "parameters": postgresql.supported_settings() | sql.chosen_settings(self),
                    },
                },
                "initdb": [{"auth": "trust"}, {"encoding": "UTF8"}],
            },
            "postgresql": {
                "listen": address(site.bind, "sql"),
                "connect_address": address(site.advertise, "sql"),
                "data_dir": str(site.directory / "postgresql"),
                "bin_dir": str(Path(postgresql.find_program("postgres")).resolve().parent),
                "pgpass": str(site.directory / "pgpass"),
                "authentication": {"superuser": {"username": "tested"}, "replication": {"username": "replicator"}},
                "pg_hba": [f"host {which} all {HOST}/32 trust" for which in ("all", "replication")],
                "remove_data_directory_on_rewind_failure": True,
                "parameters": {"unix_socket_directories": ""},
            },
        }

    def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        for site in sites.values():
            members = _get_json(site.bind["status"], "/cluster")["members"]
            states = sorted(member["state"] for member in members)
            if states != ["running", *["streaming"] * (len(sites) - 1)]:
                return False
        return self.leader(sites) is not None  # a server runs before it has the leader lock

    def leader(self, sites: Mapping[int, Site]) -> int | None:
        for node, site in sites.items():
            with suppress(OSError):  # it is not the primary, or it is down
                _get_json(site.bind["status"], "/primary")
                return node
        return None

    def connect(self, site: Site) -> Any:
        members = _get_json(site.advertise["status"], "/cluster")["members"]
        leading = [int(member["name"][1:]) for member in members if member["role"] == "leader"]
        if not leading:
            raise NotDone("there is no leader")
        return Connection(site, leading[0], reads_here=self.is_on("standby-reads"))

    def missing(self) -> str:
        if not executables.find("patroni"):
            return "Patroni is not installed: `python -m pip install 'patroni[etcd3,psycopg3]'`"
        if not executables.find("etcd"):
            return INSTALL_HINT
        if postgresql.switch_user_command() and not shutil.which("setpriv"):
            return "setpriv is not installed: `apt install util-linux`"
        if missing := super().missing():
            return missing
        if not _version():
            return (
                f"the user {postgresql.USER} cannot run {executables.find('patroni')}: install Patroni where that user "
                "can read it and its Python, or do not run the harness as root"
            )
        return ""

    def version(self) -> str:
        return f"{_version()} with PostgreSQL {super().version()}"


def _version() -> str:
    """Return Patroni's version, or "" if the user account that runs PostgreSQL cannot execute Patroni.

    The command runs in a shell, because a direct child of ``setpriv`` would have more privileges than that account.
    """
    return executables.version(
        *postgresql.switch_user_command(), "sh", "-c", '"$0" --version', executables.find("patroni")
    )


def _get_json(port: int, path: str) -> Any:
    """Query Patroni's REST API. Raises ``OSError``, including for an error status."""
    with WITHOUT_PROXY.open(f"http://{HOST}:{port}{path}", timeout=STATUS_TIMEOUT_S) as answer:
        return json.load(answer)
