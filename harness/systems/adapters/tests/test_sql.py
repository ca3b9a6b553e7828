"""The SQL workload gives the replies of each model on real PostgreSQL and MariaDB servers."""

import subprocess
import time
from contextlib import closing, suppress
from copy import deepcopy
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import trio

from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.harness.systems.adapters import patroni, postgresql, sql
from telegraft.harness.systems.adapters.initialized_node import InitializedNode
from telegraft.harness.systems.registry import load
from telegraft.harness.systems.system import NotDone, Site
from telegraft.harness.systems.tests.folder_names import AWKWARD
from telegraft.harness.tests.local_cluster import PATIENCE_S

SYSTEMS = ["postgresql", "mariadb"]

EXCHANGES = {
    "cas-register": [
        ("read", None, None),
        ("write", 1, None),
        ("write", 2, None),
        ("cas", [1, 3], False),
        ("cas", [2, 2], True),
        ("cas", [2, 4], True),
        ("read", None, 4),
    ],
    "kv": [
        ("get", None, ""),
        ("cas", ["", "a"], True),
        ("cas", ["", "b"], False),
        ("cas", ["A", "c"], False),
        ("put", "it's", None),
        ("get", None, "it's"),
    ],
    "set": [("read", None, []), ("add", 1, None), ("add", 2, None), ("read", None, [1, 2])],
    "list-append": [
        ("txn", [["r", "k", None], ["append", "k", 2]], [["r", "k", []], ["append", "k", 2]]),
        ("txn", [["append", "k", 1], ["r", "k", None]], [["append", "k", 1], ["r", "k", [2, 1]]]),
    ],
}


@pytest.fixture(scope="module", params=SYSTEMS)
def server(request):
    """Yield the adapter's class and the site of one server, which runs in a folder with a long and awkward name."""
    system = load(request.param)(chosen={"settings": "max_connections=37"})
    if missing := system.missing():
        pytest.skip(missing)

    with TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)  # under root, PostgreSQL runs as another user
        ports = {"sql": free_ports(1)[0]}
        site = Site(1, Path(folder, AWKWARD, "long" * 50), ports, ports)
        site.sites = {1: site}
        site.directory.parent.mkdir()
        trio.run(system.supervised_node(site).before_start)
        with subprocess.Popen(system.commands(site)[0], cwd=site.directory) as process:
            try:
                wait_until_healthy(system, site, process)
                system.set_up(site.sites)
                yield type(system), site
            finally:
                process.terminate()


def wait_until_healthy(system, site, process):
    deadline_s = time.monotonic() + PATIENCE_S
    while process.poll() is None and time.monotonic() < deadline_s:
        with suppress(Exception):
            if system.is_healthy(site.sites):
                return
        time.sleep(0.1)
    pytest.fail("the server did not start")


def execute(connection, statement):
    cursor = getattr(connection, "primary", connection).cursor()
    cursor.execute(statement)
    return cursor


def with_new_tables(server, model, value_bytes=0):
    adapter, site = server
    system = adapter(model)
    system.value_bytes = value_bytes
    with closing(system.connect(site)) as connection:
        execute(connection, "DROP TABLE objects, elements, lists")
    system.set_up(site.sites)
    return system, site


@pytest.mark.external
@pytest.mark.parametrize("value_bytes", [0, sql.MAX_VALUE_BYTES])
@pytest.mark.parametrize("model", EXCHANGES)
def test_replies_follow_the_model_at_any_value_size(server, model, value_bytes):
    system, site = with_new_tables(server, model, value_bytes)
    with closing(system.connect(site)) as connection:
        for f, value, reply in EXCHANGES[model]:
            assert system.ask(connection, f, "k", deepcopy(value)) == reply


@pytest.mark.external
def test_a_transaction_that_cannot_get_a_lock_is_not_done_and_leaves_nothing(server):
    system, site = with_new_tables(server, "list-append")
    with closing(system.connect(site)) as holder, closing(system.connect(site)) as blocked:
        system.ask(holder, "txn", None, [["append", "locked", 1]])
        execute(holder, "BEGIN")
        execute(holder, """SELECT 1 FROM lists WHERE "key" = 'locked' FOR UPDATE""")
        with pytest.raises(NotDone):
            system.ask(blocked, "txn", None, [["append", "other", 2], ["append", "locked", 3]])
    with closing(system.connect(site)) as reader:
        assert system.ask(reader, "txn", None, [["r", "other", None]]) == [["r", "other", []]]


@pytest.mark.external
@pytest.mark.parametrize(("f", "value", "last"), [("write", 1, "INSERT"), ("txn", [["append", "k", 1]], "COMMIT")])
def test_a_lost_reply_to_the_committing_statement_is_an_unknown_outcome(server, f, value, last, monkeypatch):
    system, site = with_new_tables(server, "list-append")
    with closing(system.connect(site)) as connection:
        cursor = execute(connection, "SELECT 1")
        original = type(cursor).execute

        def lose_reply(self, statement, *arguments):
            original(self, statement, *arguments)
            if statement.startswith(last):
                raise self.connection.OperationalError(2013, "the connection was lost")

        monkeypatch.setattr(type(cursor), "execute", lose_reply)
        with pytest.raises(cursor.connection.OperationalError):
            system.ask(connection, f, "k", value)


@pytest.mark.external
def test_chosen_settings_reach_the_server(server):
    adapter, site = server
    query = "SELECT @@max_connections" if adapter.name == "mariadb" else "SHOW max_connections"
    with closing(adapter().connect(site)) as connection:
        assert int(execute(connection, query).fetchone()[0]) == 37


@pytest.mark.parametrize("name", SYSTEMS)
@pytest.mark.parametrize("chosen", [{"settings": "fsync"}, {"settings": "a=1,=2"}, {"isolation": "high"}])
def test_a_malformed_option_is_rejected(name, chosen):
    assert load(name)("list-append", chosen).missing().startswith("invalid --option")


@pytest.mark.long
@pytest.mark.parametrize(("version", "setting"), [("10.6", "wal_keep_segments"), ("13.2", "wal_keep_size")])
def test_postgresql_gets_the_settings_of_the_version_on_the_path(version, setting, tmp_path, monkeypatch):
    program = tmp_path / "postgres"
    program.write_text(f"#!/bin/sh\necho {version}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert [name for name in postgresql.supported_settings() if name.startswith("wal_keep")] == [setting]


def test_a_postgresql_adapter_with_its_own_tables_gets_no_padding():
    assert type("Plain", (postgresql.PostgreSQL,), {}).max_value_bytes > 0
    assert type("OwnTables", (postgresql.PostgreSQL,), {"set_up": print}).max_value_bytes == 0
    mixin = type("Tables", (), {"set_up": print})
    assert type("MixedIn", (mixin, postgresql.PostgreSQL), {}).max_value_bytes == 0


@pytest.mark.long
async def test_a_failed_initializer_is_reported_and_leaves_no_server(tmp_path):
    site = Site(1, tmp_path / "1", {}, {})
    node = InitializedNode(postgresql.PostgreSQL(), site, ["sh", "-c", "sleep 20 & echo $!; exit 4"], tmp_path)
    with pytest.raises(NodeFailed, match="could not create its database"):
        await node.start()
    assert not Path("/proc", site.log.read_text().strip()).exists()


@pytest.mark.parametrize("has_lock", [False, True])
def test_a_running_patroni_is_healthy_only_with_the_leader_lock(has_lock, monkeypatch):
    def respond(port, path):
        if path == "/primary" and not has_lock:
            raise OSError("503 Service Unavailable")
        return {"members": [{"state": "running"}]}

    monkeypatch.setattr(patroni, "_get_json", respond)
    assert patroni.Patroni().is_healthy({1: Site(1, Path(), {"status": 0}, {})}) == has_lock
