"""Adapter for MariaDB: one server with its default settings, or a Galera cluster in which every node takes writes.

In a cluster, a statement first waits until its node has applied all earlier commits. The option ``stale-reads`` turns
that off, which is Galera's default.

Galera gets shorter failure timeouts and smaller logs than by default. ``galera_node`` does an operator's work, and
``galera_transfer`` copies full states.
"""

import os
import shlex
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

lazy import pymysql

from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.systems.adapters import executables, galera_node, galera_transfer, sql
from telegraft.harness.systems.adapters.initialized_node import InitializedNode
from telegraft.harness.systems.system import Site, System
from telegraft.impl.runtime.extras import missing_extra

DATABASE = "tested"

DATA = "data"
"""The data directory, relative to the node's directory. The server starts in it."""

CONNECT_TIMEOUT_S = 2

REPLY_TIMEOUT_S = 30
"""Ends the threads of operations that the harness has given up on."""

LOCK_TIMEOUT_S = 1

PATHS = {
    "datadir": "/proc/self/cwd",  # MariaDB puts this path into shell commands without escaping it
    "tmpdir": "../tmp",
    "socket": "../tmp/socket",  # an absolute path may be too long
}

PROVIDERS = ("lib/galera", "lib64/galera", "lib64/galera-4", "lib")
"""Where distributions put the Galera library, below the installation prefix."""

GALERA_SETTINGS = {
    "wsrep_on": "ON",
    "wsrep_sst_method": "copy",
    "binlog_format": "ROW",
    "innodb_autoinc_lock_mode": "2",
    "innodb_log_file_size": "16M",  # a state transfer copies it
}

TRANSFER_SCRIPT = Path("bin/wsrep_sst_copy")
"""The program for ``wsrep_sst_method``, which MariaDB looks for on PATH."""

PROVIDER_OPTIONS = {
    "gcache.size": "16M",
    "pc.wait_prim_timeout": "PT1H",  # after which a starting node would exit
    "pc.announce_timeout": "PT0.5S",
    # A failed node must be excluded well within a fault.
    "evs.keepalive_period": "PT0.3S",
    "evs.suspect_timeout": "PT1.5S",
    "evs.inactive_timeout": "PT3S",
    "evs.install_timeout": "PT3S",
    "gmcast.time_wait": "PT1S",
}

REJECTIONS = {
    1020,  # the row has changed since the snapshot
    1047,  # the node is not in the primary component
    1205,  # a lock timed out
    1213,  # a deadlock, or a conflict with a commit on another node
}

CONFLICTS = {1020, 1213}

KEY = '"key" varchar(255)'

DIALECT = sql.Dialect(
    tables=(
        f"CREATE TABLE objects ({KEY} PRIMARY KEY, value text NOT NULL)",
        f'CREATE TABLE elements ({KEY}, element varchar({sql.MAX_VALUE_BYTES}), PRIMARY KEY ("key", element))',
        f"CREATE TABLE lists ({KEY} PRIMARY KEY, elements longtext NOT NULL)",
    ),
    write="INSERT INTO objects VALUES (%s, %s) ON DUPLICATE KEY UPDATE value = VALUES(value)",
    create="INSERT IGNORE INTO objects VALUES (%s, %s)",
    append=(
        "INSERT INTO lists VALUES (%s, %s) ON DUPLICATE KEY UPDATE elements = CONCAT(elements, ',', VALUES(elements))"
    ),
    read_list='SELECT elements FROM lists WHERE "key" = %s',
    begin="BEGIN",  # the level is a setting of the connection
    is_rejection=lambda error: bool(error.args) and error.args[0] in REJECTIONS,
    is_conflict=lambda error: bool(error.args) and error.args[0] in CONFLICTS,
)


class MariaDB(System):
    name = "mariadb"
    ports: ClassVar[tuple[str, ...]] = ("sql", "group", "ist", "sst")  # the last two: incremental and full transfers
    own_addresses = True
    models = sql.MODELS
    options: ClassVar[Mapping[str, str]] = {
        "stale-reads": "Galera's default: a node answers before it has applied the commits of the others",
        **sql.OPTIONS,
    }
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "stale-reads": "invalid"}
    data_files = (f"{DATA}/**/*",)
    has_leader = False
    keeps_startup_names = True  # CREATE DATABASE does not sync the name of its directory
    max_value_bytes = sql.MAX_VALUE_BYTES

    def supervised_node(self, site: Site) -> SupervisedNode:
        node = super().supervised_node(site)
        for folder in (DATA, "tmp"):
            (site.directory / folder).mkdir()
        if site.node != 1:  # it gets a copy of node 1's data
            return node

        install = [_find("mariadb-install-db"), *_flags(PATHS), "--auth-root-authentication-method=normal"]
        install += ["--skip-test-db", "--skip-name-resolve", "--debug-no-sync"]
        return InitializedNode(self, site, install, site.directory / DATA)

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        settings = {**PATHS, "bind_address": site.bind_host, "port": str(site.bind["sql"]), "skip_name_resolve": "ON"}
        if os.geteuid() == 0:
            settings["user"] = "root"
        launcher = []
        if len(site.sites) > 1:
            settings |= self._galera_settings(site)
            launcher = [sys.executable, "-I", "-S", galera_node.__file__, str(site.node), str(len(site.sites))]
            is_first_start = not (site.directory / TRANSFER_SCRIPT).exists()
            launcher.append("bootstrap" if is_first_start and site.node == 1 else "join")
            _write_transfer_script(site)
        settings |= sql.chosen_settings(self)

        server = shlex.join([*launcher, _find("mariadbd"), *_flags(settings)])
        return [["sh", "-c", f'cd {DATA} && PATH="../{TRANSFER_SCRIPT.parent}:$PATH" exec {server}']]

    def _galera_settings(self, site: Site) -> dict[str, str]:
        peers = [f"{peer.advertise_host}:{peer.advertise['group']}" for peer in site.sites.values() if peer is not site]
        provider_options = {
            **PROVIDER_OPTIONS,
            "gmcast.listen_addr": f"tcp://{site.bind_host}:{site.bind['group']}",
            "ist.recv_bind": f"{site.bind_host}:{site.bind['ist']}",
            "ist.recv_addr": f"{site.advertise_host}:{site.advertise['ist']}",
        }
        return {
            **GALERA_SETTINGS,
            "wsrep_provider": _find_provider(),
            "wsrep_provider_options": ";".join(f"{name}={value}" for name, value in provider_options.items()),
            "wsrep_cluster_address": f"gcomm://{','.join(peers)}",
            "wsrep_node_name": f"n{site.node}",
            "wsrep_node_address": f"{site.advertise_host}:{site.advertise['group']}",
            "wsrep_sst_receive_address": f"{site.advertise_host}:{site.advertise['sst']}",
            "wsrep_sync_wait": "0" if self.is_on("stale-reads") else "7",  # a bit mask: reads, updates and inserts
        }

    def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        for site in sites.values():
            with _connect(site.bind_host, site.bind["sql"]) as connection, connection.cursor() as cursor:
                cursor.execute("SHOW STATUS LIKE 'wsrep_local_state_comment'")
                if len(site.sites) > 1 and cursor.fetchone()[1] != "Synced":
                    return False
        return True

    def set_up(self, sites: Mapping[int, Site]) -> None:
        with _connect(sites[1].bind_host, sites[1].bind["sql"]) as connection, connection.cursor() as cursor:
            cursor.execute(f"CREATE DATABASE IF NOT EXISTS {DATABASE} COLLATE ascii_bin")
            connection.select_db(DATABASE)
            for table in DIALECT.tables:
                cursor.execute(table)

    def connect(self, site: Site) -> Any:
        connection = _connect(site.advertise_host, site.advertise["sql"], DATABASE)
        if self.model == "list-append":
            connection.query(f"SET SESSION TRANSACTION ISOLATION LEVEL {sql.isolation(self)}")
        return connection

    def close(self, connection: Any) -> None:
        connection.close()

    def ask(self, connection: Any, f: str, key: str, value: Any) -> Any:
        return sql.Session(self, DIALECT, connection.cursor()).ask(f, key, value)

    def missing(self) -> str:
        if problem := sql.option_problem(self):
            return problem
        if not _find("mariadbd") or not _find("mariadb-install-db"):
            return "MariaDB is not installed: `apt install mariadb-server` (its service need not run)"
        return missing_extra("systems", "pymysql")

    def version(self) -> str:
        return executables.version(_find("mariadbd"), "--no-defaults", "--version")


def _flags(settings: Mapping[str, str]) -> list[str]:
    """Return the flags for exactly these settings, without those in the machine's configuration files."""
    return ["--no-defaults", *(f"--{name}={value}" for name, value in settings.items())]


def _write_transfer_script(site: Site) -> None:
    script = site.directory / TRANSFER_SCRIPT
    command = [sys.executable, "-I", "-S", galera_transfer.__file__, "--bind", site.bind_host]
    script.parent.mkdir(exist_ok=True)
    script.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    script.chmod(0o755)


def _connect(host: str, port: int, database: str | None = None) -> Any:
    return pymysql.connect(
        host=host,
        port=port,
        user="root",
        database=database,
        connect_timeout=CONNECT_TIMEOUT_S,
        read_timeout=REPLY_TIMEOUT_S,
        autocommit=True,
        ssl_disabled=True,
        client_flag=pymysql.constants.CLIENT.FOUND_ROWS,  # count a row that matches, even if it does not change
        init_command=f"SET sql_mode = CONCAT(@@sql_mode, ',ANSI_QUOTES'), innodb_lock_wait_timeout = {LOCK_TIMEOUT_S}",
    )


def _find(program: str) -> str:
    return executables.find(program, "/usr/sbin")


def _find_provider() -> str:
    """Return the path of the Galera library, preferably from the server's own installation."""
    for prefix in (Path(_find("mariadbd")).resolve().parent.parent, Path("/usr")):
        for folder in PROVIDERS:
            if (library := prefix / folder / "libgalera_smm.so").exists():
                return str(library)
    raise FileNotFoundError("Galera is not installed: `apt install galera-4`, or use --nodes 1")
