"""``telegraft validate``, and the commands that take a node's configuration from the environment alone."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import httpx2
import pytest
from typer.testing import CliRunner

from telegraft.impl.cli.app import app
from telegraft.impl.cli.cluster.dev_cluster_layout import bootstrap
from telegraft.impl.client.http.connections import Transport
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.transport.tls.tests.authority import YESTERDAY, files_of_node

BACKUP = Path(__file__).resolve().parents[4] / "harness" / "tests" / "released" / "format_1" / "chat.backup"
DATA_DIR_MAX_BYTES = 480


@pytest.fixture
def telegraft(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    node = {"cluster": "tea", "node_id": 1, "data_dir": "data", "http": "127.0.0.1:1", "peer": "127.0.0.1:2"}

    def run(line, **options):
        variables = {f"TELEGRAFT_{name.upper()}": str(value) for name, value in (node | options).items()}
        done = CliRunner().invoke(app, line.split(), env=variables, catch_exceptions=False)
        return done.exit_code, done.output

    return run


def tls(files):
    return {"peer_certificate": files.certificate, "peer_key": files.key, "peer_ca": files.ca}


def test_validation_changes_nothing(telegraft, tmp_path):
    options = tls(files_of_node(tmp_path, 1))
    before = sorted(tmp_path.rglob("*"))
    code, output = telegraft("validate", **options)
    assert (code, output.startswith("valid: node 1 of cluster 'tea'")) == (0, True)
    assert sorted(tmp_path.rglob("*")) == before


def test_with_a_file_only_validation_rejects_a_fragment_of_an_option(telegraft, tmp_path):
    (tmp_path / "node.toml").write_text("")
    code, output = telegraft("validate --config node.toml", http_cert="x")
    assert (code, "did you mean TELEGRAFT_HTTP_CERTIFICATE" in output) == (2, True)
    assert telegraft("init --config node.toml", http_cert="x")[0] == 0


def test_validation_reports_every_problem(telegraft, tmp_path):
    assert telegraft("init", node_id=3)[0] == 0
    expired = files_of_node(tmp_path, 1, expires=YESTERDAY)
    code, output = telegraft(
        "validate",
        **tls(files_of_node(tmp_path, 2)),
        http_certificate=expired.certificate,
        http_key=expired.key,
        peer_urls='{"2": "b:8101"}',
        state_machine="absent.py",
    )
    problems = ["issued for node-1.tea.telegraft", "has expired", "peer_urls.2", "absent.py is not a file", "node 3"]
    assert code == 2
    assert all(words in line for words, line in zip(problems, output.splitlines(), strict=True)), output


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"http": "8101"}, "TELEGRAFT_HTTP"),
        ({"peers": "a:1,b:1"}, """TELEGRAFT_PEERS='{"2": """),
        ({"peers": '{"2": "http://b:1"}'}, "is a URL"),
        ({"peers": '{"2": "b:1", "3": "b:1"}'}, "nodes 2 and 3 are both at b:1"),
        ({"peers": '{"2": "127.0.0.1:2"}'}, "nodes 1 and 2 are both at"),
        ({"data_dir": "x" * 100, "chat_process": "separate"}, "a socket's path may have only"),
        ({"data_dir": f"{__file__}/data"}, f"{__file__} is not a directory"),
    ],
)
def test_validation_names_the_mistake(telegraft, options, words):
    code, output = telegraft("validate", **options)
    assert (code, words in output) == (2, True), output


@pytest.mark.parametrize("command", ["validate", "init"])
def test_a_new_cluster_needs_a_name_that_fits_a_certificate(telegraft, tmp_path, command):
    code, output = telegraft(command, cluster="tea.")
    assert (code, "certificate" in output, (tmp_path / "data").exists()) == (2, True, False), output


def test_commands_need_no_file(telegraft, tmp_path):
    assert telegraft("init")[0] == 0
    files = files_of_node(tmp_path, 1)
    code, output = telegraft("doctor", **tls(files))
    assert (code, str(files.certificate) in output) == (0, True)
    assert telegraft("doctor", data_dir="")[0] == 2
    assert telegraft(f"doctor --config {os.devnull}")[0] == 0
    assert "holds no entries" in telegraft("backup chat.backup --offline")[1]
    assert "absent.backup" in telegraft("restore absent.backup", data_dir="new")[1]


def test_the_doctor_asks_the_default_cluster_only_without_a_data_directory(telegraft, monkeypatch):
    asked = []

    async def refuse(self, request):
        asked.append(request.url.host)
        raise httpx2.ConnectError("refused")

    monkeypatch.setattr(Transport, "handle_async_request", refuse)
    assert telegraft("init")[0] == 0
    assert telegraft("doctor", url="http://a")[0] == telegraft("doctor data", url="http://a", data_dir="")[0] == 0
    assert telegraft("doctor --set-aside", url="http://a", data_dir="")[0] == 2
    assert asked == []
    telegraft("doctor", url="http://a", data_dir="")
    telegraft("doctor --cluster http://b", url="http://a")
    assert asked == ["a", "b"]


@pytest.mark.long
@pytest.mark.parametrize(("folder", "words"), [("données", "set LC_ALL=C.UTF-8"), (r"a\u0000", "null character")])
@pytest.mark.skipif(sys.platform != "linux", reason="other systems always encode paths as UTF-8")
def test_a_path_that_the_system_cannot_take_is_refused(tmp_path, folder, words):
    options = f'cluster = "tea"\nnode_id = 1\nhttp = "127.0.0.1:1"\npeer = "127.0.0.1:2"\ndata_dir = "{folder}"'
    (file := tmp_path / "node.toml").write_text(options, encoding="utf-8")
    ascii_locale = os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    command = [sys.executable, "-P", "-m", "telegraft.impl", "validate", "--config", file]
    done = subprocess.run(command, env=ascii_locale, capture_output=True, text=True, check=False)
    assert (done.returncode, words in done.stderr) == (2, True), done.stderr


@pytest.mark.long
@pytest.mark.parametrize("name", ["tea", "tea.", "a..b", "x" * 64])
@pytest.mark.parametrize("flag", ["", "--join"])
def test_validate_and_init_accept_the_same_names(telegraft, name, flag):
    """A joining node must be able to take the name of an existing cluster, which may predate the rule."""
    wanted = 0 if name == "tea" or flag else 2
    for command in ("validate", "init"):
        code, output = telegraft(f"{command} {flag}", cluster=name)
        assert (code, "--join" in output or code == 0) == (wanted, True), output
    assert telegraft("validate", cluster=name)[0] == wanted


@pytest.mark.parametrize("command", ["validate --join", "init --join"])
def test_a_joining_node_with_tls_needs_a_name_that_fits_a_certificate(telegraft, tmp_path, command):
    code, output = telegraft(command, cluster="tea.", **tls(files_of_node(tmp_path, 1)))
    assert (code, output.count("cannot be part of"), (tmp_path / "data").exists()) == (2, 1, False), output


def path_of_length(folder, size_bytes):
    """Return a path under ``folder`` with this length in bytes, and fewer characters."""
    path = folder.resolve()
    while (left := size_bytes - len(os.fsencode(path)) - 1) > 200:
        path /= "é" * 50
    return path / ("x" * left)


@pytest.mark.long
@pytest.mark.parametrize("command", ["validate", "init", "init --join", f"restore {BACKUP.name}"])
def test_a_new_data_directory_must_have_a_path_that_sqlite_can_open(telegraft, tmp_path, command):
    shutil.copy(BACKUP, tmp_path)
    for size_bytes in (DATA_DIR_MAX_BYTES + 1, 650):
        code, output = telegraft(command, data_dir=path_of_length(tmp_path, size_bytes))
        assert (code, f"{size_bytes} bytes" in output, "SQLite" in output) == (2, True, True), output
    assert os.listdir(tmp_path) == [BACKUP.name]
    assert telegraft(command, data_dir=path_of_length(tmp_path, DATA_DIR_MAX_BYTES))[0] == 0


@pytest.mark.long
def test_a_data_directory_that_was_moved_to_a_long_path_is_not_called_damaged(telegraft, tmp_path, monkeypatch):
    monkeypatch.setattr("telegraft.impl.cli.node.node_process.configure_logging", lambda: None)
    assert telegraft(f"restore {shutil.copy(BACKUP, '.')}")[0] == 0
    os.renames("data", moved := path_of_length(tmp_path, 650))
    os.symlink(moved, "data")  # SQLite resolves it
    for command in ("validate", "node", "doctor", "backup new.backup --offline"):
        code, output = telegraft(command)
        assert (code != 0, "SQLite" in output, "shorter path" in output) == (True, True, True), (command, output)
        assert "rebuilds" not in output
    os.renames(moved, barely := path_of_length(tmp_path / "other", DATA_DIR_MAX_BYTES + 5))
    assert telegraft("validate", data_dir=barely)[0] == telegraft("doctor", data_dir=barely)[0] == 0


def test_a_local_cluster_creates_nothing_at_a_path_that_is_too_long(tmp_path, monkeypatch):
    monkeypatch.setattr("telegraft.impl.cli.cluster.dev_cluster_layout.check_ports", lambda *_: None)
    with pytest.raises(ConfigError, match="SQLite"):
        bootstrap(path_of_length(tmp_path, DATA_DIR_MAX_BYTES - 5), 3, 1, 11)
    assert os.listdir(tmp_path) == []
