"""Adapter for PostgreSQL 10 or later, with streaming replication and no failover. Node 1 is the primary.

A write is acknowledged once a standby has flushed it too. Clients use the primary; with the option ``standby-reads``,
every node serves reads. The model ``list-append`` runs transactions at the level in the option ``isolation``.
"""

import os
import pwd
import shlex
import shutil
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, ClassVar

import trio
lazy import psycopg

from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.systems.adapters import executables, sql
from telegraft.harness.systems.adapters.initialized_node import InitializedNode
from telegraft.harness.systems.system import HOST, Site, System
from telegraft.impl.runtime.extras import missing_extra

PRIMARY = 1

USER = "postgres"
"""The user that runs the server when the harness runs as root, which PostgreSQL refuses."""

DATA = "data"
"""The data directory, relative to the node's working directory."""

TIMEOUT_S = 1
STATEMENT_TIMEOUT_MS = 2000

SETTINGS: Mapping[str, Any] = {
    "wal_receiver_timeout": "3s",
    "wal_sender_timeout": "3s",
    "wal_retrieve_retry_interval": "500ms",
    "wal_keep_size": "1GB",
    "max_connections": 100,
    "deadlock_timeout": "20ms",  # the default of 1 s would stall most transactions on so few keys
    "shared_buffers": "16MB",
    "dynamic_shared_memory_type": "mmap",  # in the node's folder: a server that is killed leaves it behind
}

CHECKPOINT_INTERVAL_S = 0.2

REJECTIONS = {
    "25006",  # the server is read-only
    "40001",  # a serialization failure
    "57P03",  # the server is starting or stopping
}

CONFLICTS = {"40001", "40P01"}  # a serialization failure, a deadlock

APPEND = """INSERT INTO lists VALUES (%s, ARRAY[%s::bigint])
ON CONFLICT (key) DO UPDATE SET elements = lists.elements || excluded.elements"""

STANDBY = """
until [ -e {data}/standby.signal -o -e {data}/recovery.conf ] && [ -e {data}/PG_VERSION ]; do
    rm -rf {data}
    {tool} -h {host} -p {port} -U tested -D {data} --write-recovery-conf --checkpoint=fast && break
    sleep 0.3
done
export PGAPPNAME={name}
exec {server}
"""
"""Start script of a standby. At the first start, it copies the primary's data as soon as the primary is up.

Before version 12, ``recovery.conf`` marks a standby, and the primary knows it only by ``PGAPPNAME``."""


class _Primary(InitializedNode):
    async def before_start(self) -> None:
        """A kill in the first moment of a start leaves an empty lock file. PostgreSQL then waits for an operator."""
        await super().before_start()
        lock = trio.Path(self._folder, DATA, "postmaster.pid")
        if await lock.is_file() and not await lock.read_bytes():
            await lock.unlink()


class PostgreSQL(System):
    name = "postgresql"
    ports: ClassVar[tuple[str, ...]] = ("sql",)
    models = sql.MODELS
    options: ClassVar[Mapping[str, str]] = {
        "standby-reads": "standbys serve reads, which may be stale",
        "checkpoints": f"write a checkpoint every {CHECKPOINT_INTERVAL_S:g} s; otherwise a short run has none",
        **sql.OPTIONS,
    }
    expected: ClassVar[Mapping[str, str]] = {
        "": "valid",
        "standby-reads": "invalid",
        "checkpoints": "valid",
        "model=list-append isolation=serializable": "valid",
        "model=list-append isolation=repeatable-read": "invalid: only G2-item",
        "model=list-append isolation=repeatable-read level=snapshot-isolation": "valid",
        "model=list-append isolation=read-committed": "invalid: G-single",
        "model=list-append isolation=read-committed level=read-committed": "valid",
    }
    has_leader = False
    keeps_startup_names = True  # it syncs neither the name of its data directory nor those of new tables
    max_value_bytes = sql.MAX_VALUE_BYTES

    def __init_subclass__(cls, **options: Any) -> None:
        """Turn padding off for an adapter that creates its own tables, whose columns may take only numbers."""
        super().__init_subclass__(**options)
        nearest = next(vars(base) for base in cls.__mro__ if {"set_up", "max_value_bytes"} & vars(base).keys())
        if "max_value_bytes" not in nearest:
            cls.max_value_bytes = 0

    def supervised_node(self, site: Site) -> SupervisedNode:
        has_own_commands = type(self).commands is not PostgreSQL.commands  # which may create the database differently
        if site.node != PRIMARY or has_own_commands:
            return super().supervised_node(site)
        site.directory.mkdir()
        initdb = [*switch_user_command(site.directory), *_initdb(), "--no-sync"]
        return _Primary(self, site, initdb, site.directory)

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        settings = {
            **supported_settings(),
            "port": site.bind["sql"],
            "listen_addresses": HOST,
            "unix_socket_directories": "",
            "cluster_name": f"n{site.node}",
        }
        if site.node == PRIMARY:
            standbys = ", ".join(f"n{node}" for node in site.sites if node != PRIMARY)
            settings["synchronous_standby_names"] = f"ANY 1 ({standbys})" if standbys else ""
        settings |= sql.chosen_settings(self)

        server = [find_program("postgres"), "-D", DATA]
        for name, value in settings.items():
            server += ["-c", f"{name}={value}"]

        if site.node == PRIMARY:
            script = f"[ -e {DATA}/PG_VERSION ] || {shlex.join(_initdb())} || exit\nexec {shlex.join(server)}"
        else:
            script = STANDBY.format(
                data=DATA,
                name=settings["cluster_name"],
                tool=shlex.quote(find_program("pg_basebackup")),
                host=HOST,
                port=site.sites[PRIMARY].advertise["sql"],
                server=shlex.join(server),
            )
        return [[*switch_user_command(site.directory), "sh", "-c", script], *self._checkpoint_commands(site)]

    def _checkpoint_commands(self, site: Site) -> list[list[str]]:
        """Return the process that requests checkpoints, if chosen. The server's own interval is at least 30 s."""
        if not self.is_on("checkpoints"):
            return []
        address = f"postgresql://tested@{HOST}:{site.bind['sql']}/postgres"
        psql = Path(find_program("postgres")).resolve().with_name("psql")
        request = shlex.join([str(psql), "--no-psqlrc", "--command=CHECKPOINT", address])
        return [["sh", "-c", f"while sleep {CHECKPOINT_INTERVAL_S}; do {request} >/dev/null 2>&1; done"]]

    def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        for site in sites.values():
            if site.node != PRIMARY:
                with _connect(site.bind["sql"]) as connection:
                    connection.execute("SELECT 1")
        with _connect(sites[PRIMARY].bind["sql"]) as connection:
            found = connection.execute("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'").fetchone()
        return bool(found[0] == len(sites) - 1)

    def leader(self, sites: Mapping[int, Site]) -> int | None:
        return PRIMARY

    def set_up(self, sites: Mapping[int, Site]) -> None:
        leader = self.leader(sites)
        assert leader is not None
        with _connect(sites[leader].bind["sql"]) as connection:
            for table in _dialect(is_padded=self.value_bytes > 0).tables:
                connection.execute(table)

    def connect(self, site: Site) -> Any:
        return Connection(site, PRIMARY, reads_here=self.is_on("standby-reads"))

    def close(self, connection: Any) -> None:
        connection.close()

    def ask(self, connection: Any, f: str, key: str, value: Any) -> Any:
        is_read = f in sql.READS
        connection.node = connection.reads_at if is_read else connection.writes_at
        database = connection.for_reads if is_read else connection.primary
        return sql.Session(self, _dialect(is_padded=self.value_bytes > 0), database.cursor()).ask(f, key, value)

    def missing(self) -> str:
        if problem := sql.option_problem(self):
            return problem
        if self.model == "list-append" and self.is_on("standby-reads"):
            return "--model list-append runs all transactions on the primary; remove the option standby-reads"
        if not find_program("postgres"):
            return "PostgreSQL is not installed: `apt install postgresql` (its service need not run)"
        if os.geteuid() == 0 and USER not in {entry.pw_name for entry in pwd.getpwall()}:
            return f"PostgreSQL does not run as root, and there is no user {USER}"
        return missing_extra("systems", "psycopg")

    def version(self) -> str:
        return _version_of(find_program("postgres"))


class Connection:
    """A client's connections: to the primary, and to the node that it reads from."""

    def __init__(self, site: Site, primary: int, *, reads_here: bool) -> None:
        self.primary = _connect(site.sites[primary].advertise["sql"], "read-write")
        self.writes_at = primary
        self.node = self.reads_at = site.node if reads_here else primary
        self.for_reads = _connect(site.advertise["sql"]) if self.node != primary else self.primary

    def close(self) -> None:
        self.primary.close()
        self.for_reads.close()


def _initdb() -> list[str]:
    return [find_program("initdb"), "--username=tested", "--auth=trust", "-D", DATA]


@cache
def _dialect(*, is_padded: bool) -> sql.Dialect:
    element = "text" if is_padded else "bigint"
    return sql.Dialect(
        tables=(
            "CREATE TABLE objects (key text PRIMARY KEY, value text NOT NULL)",
            f"CREATE TABLE elements (key text, element {element}, PRIMARY KEY (key, element))",
            f"CREATE TABLE lists (key text PRIMARY KEY, elements {element}[] NOT NULL)",
        ),
        write="INSERT INTO objects VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value",
        create="INSERT INTO objects VALUES (%s, %s) ON CONFLICT (key) DO NOTHING",
        append=APPEND.replace("bigint", element),
        read_list="SELECT array_to_string(elements, ',') FROM lists WHERE key = %s",
        begin="BEGIN ISOLATION LEVEL {isolation}",
        is_rejection=lambda error: getattr(error, "sqlstate", None) in REJECTIONS,
        is_conflict=lambda error: getattr(error, "sqlstate", None) in CONFLICTS,
    )


def supported_settings() -> dict[str, Any]:
    """Return ``SETTINGS`` under the names that the installed version knows."""
    settings = dict(SETTINGS)
    major = _version_of(find_program("postgres")).partition(".")[0]
    if major and int(major) < 13:
        del settings["wal_keep_size"]
        settings["wal_keep_segments"] = 64  # of 16 MB each
    return settings


@cache
def _version_of(server: str) -> str:
    return executables.version(server, "--version")


def switch_user_command(folder: Path | None = None, end_signal: str = "KILL") -> list[str]:
    """Return the command prefix that switches to PostgreSQL's user, or an empty list unless running as root.

    That user becomes the owner of ``folder``. The command receives ``end_signal`` when its parent exits.
    """
    if os.geteuid() != 0:
        return []
    if folder is not None:
        shutil.chown(folder, USER)
    return ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", f"--pdeathsig={end_signal}"]


def _connect(port: int, takes: str = "any") -> Any:
    """Open a connection. Pass ``takes="read-write"`` to reject standbys."""
    return psycopg.connect(
        host=HOST,
        port=port,
        user="tested",
        dbname="postgres",
        connect_timeout=TIMEOUT_S,
        target_session_attrs=takes,
        autocommit=True,
        options=f"-c statement_timeout={STATEMENT_TIMEOUT_MS}",
    )


def find_program(program: str) -> str:
    """Return the path of a PostgreSQL program, also searching Debian's per-version folders."""
    folders = sorted(map(str, Path("/usr/lib/postgresql").glob("*/bin")), reverse=True)
    return executables.find(program, *folders)
