"""A node refuses to talk in plaintext beyond loopback, and its advice works as printed."""

import shlex

import pytest
import tomli_w
from cryptography import x509
from typer.testing import CliRunner

from telegraft.impl.cli.app import app
from telegraft.impl.cli.node import node_process
from telegraft.impl.runtime.config import load_config
from telegraft.impl.storage.initialization import PINS_FILE

LOCAL = {"cluster": "tea", "node_id": 1, "data_dir": "data", "http": "127.0.0.1:1", "peer": "127.0.0.1:2"}
REMOTE = {"http": "10.0.0.1:1", "peer": "10.0.0.1:2"}
BOTH = {"peer", "http"}


@pytest.fixture
def file(tmp_path):
    folder = tmp_path / 'it\'s "a" $folder'
    folder.mkdir()
    return folder / "node.toml"


def write(file, **options):
    file.write_text(tomli_w.dumps(LOCAL | options))


def telegraft(*words):
    done = CliRunner().invoke(app, list(map(str, words)), catch_exceptions=False)
    return done.exit_code, done.output


def indented(output):
    return [line.strip() for line in output.splitlines() if line.startswith("    ")]


def run_commands(output):
    """Run the commands that the output has, and return its other indented lines, which are settings."""
    for line in indented(output):
        if line.startswith("telegraft "):
            assert telegraft(*shlex.split(line)[1:])[0] == 0
    return [line for line in indented(output) if not line.startswith("telegraft ")]


def with_certificates(settings):
    return [line for line in settings if "allow_plain" not in line.lower()]


@pytest.mark.parametrize(
    ("options", "sides"),
    [
        ({}, set()),
        ({"http": "LocalHost:1", "peer": "[::1]:2", "peers": {"2": "127.0.0.2:2"}}, set()),
        ({"advertise_url": "https://chat.example.org", "proxies": ["127.0.0.1"]}, set()),
        (REMOTE, BOTH),
        ({"http": "0.0.0.0:1"}, {"http"}),
        ({"http": "[::]:1", "advertise_url": "https://chat.example.org"}, {"http"}),
        ({"http": "localhost.example.org:1"}, {"http"}),
        ({"advertise_url": "http://chat.example.org"}, {"http"}),
        ({"peer_urls": {"1": "http://[fd00::1]:1"}}, {"http"}),
        ({"peer": "0.0.0.0:2", "advertise_peer": "127.0.0.1:2"}, {"peer"}),
        ({"peer": "[fd00::1]:2"}, {"peer"}),
        ({"advertise_peer": "node1:2"}, {"peer"}),
        ({"peers": {"2": "10.0.0.2:2"}}, {"peer"}),
        ({"dial": {"2": "10.0.0.2:2"}}, {"peer"}),
        (REMOTE | {"peer_allow_plain": True}, {"http"}),
        (REMOTE | {"http_allow_plain": True}, {"peer"}),
    ],
)
def test_each_side_beyond_loopback_needs_a_certificate_or_its_option(file, options, sides):
    write(file, **options)
    code, output = telegraft("validate", "--config", file)
    assert code == (2 if sides else 0), output

    allowances = [line for line in indented(output) if "allow_plain" in line]
    assert set(allowances) == {f"{side}_allow_plain = true" for side in sides}
    file.write_text("\n".join([*allowances, file.read_text()]))
    assert telegraft("validate", "--config", file)[0] == 0


def test_a_refused_node_opens_no_port_and_writes_nothing(file, monkeypatch, capfd):
    def run(*_):
        raise AssertionError("the node has started")

    monkeypatch.setattr(node_process.trio, "run", run)
    monkeypatch.setattr(node_process, "configure_logging", lambda: None)
    write(file, **REMOTE)
    assert node_process.main(file, bootstrap=True) == 2
    assert "telegraft certs" in capfd.readouterr().err
    assert list(file.parent.iterdir()) == [file]


@pytest.mark.parametrize(
    ("options", "hosts"),
    [
        (REMOTE, {"10.0.0.1"}),
        (REMOTE | {"cluster": "-Tea_2.b", "node_id": 7}, {"10.0.0.1"}),
        ({"http": "[fd00::1]:1", "peer": "[::]:2", "advertise_peer": "node1:2"}, {"fd00::1", "node1"}),
        ({"http": "0.0.0.0:1", "advertise_url": "https://thé.example.org:8443"}, {"xn--th-cja.example.org"}),
        ({"http": "0.0.0.0:1"}, set()),
        ({"http": "$(id),a b:1", "peer": "a..b:2"}, set()),
    ],
)
def test_the_printed_command_and_options_give_a_valid_node_with_its_hosts(file, options, hosts):
    write(file, **options)
    settings = run_commands(telegraft("validate", "--config", file)[1])
    file.write_text("\n".join([*with_certificates(settings), file.read_text()]))
    code, output = telegraft("validate", "--config", file)
    assert code == 0, output

    certificate = x509.load_pem_x509_certificate(load_config(file).http_certificate.read_bytes())
    _, *names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {str(name.value) for name in names} == hosts | {"localhost", "127.0.0.1", "::1"}


def test_a_node_without_a_file_is_told_variables(file, monkeypatch):
    monkeypatch.chdir(file.parent)
    for name, value in (LOCAL | REMOTE).items():
        monkeypatch.setenv(f"TELEGRAFT_{name.upper()}", str(value))
    for line in with_certificates(run_commands(telegraft("validate")[1])):
        _, assignment = shlex.split(line)
        monkeypatch.setenv(*assignment.split("=", 1))
    assert telegraft("validate")[0] == 0


def test_no_command_is_printed_for_a_certificate_that_exists(file):
    write(file, **REMOTE)
    settings = run_commands(telegraft("validate", "--config", file)[1])
    assert indented(telegraft("validate", "--config", file)[1]) == settings


def test_only_a_node_that_has_run_prints_the_rolling_steps(file):
    write(file, **REMOTE)
    assert telegraft("init", "--config", file)[0] == 0
    assert "one node at a time" not in telegraft("validate", "--config", file)[1]

    (file.parent / "data" / PINS_FILE).touch()
    code, output = telegraft("validate", "--config", file)
    assert (code, "one node at a time" in output) == (2, True)
    assert indented(output)[:2] == ["peer_allow_plain = true", "http_allow_plain = true"]


def test_a_cluster_whose_name_fits_no_certificate_can_accept_the_risk(file):
    write(file, **REMOTE, cluster="tea.")
    code, output = telegraft("validate", "--config", file, "--join")
    assert (code, "restore its backup under the new name" in output) == (2, True)
    file.write_text("\n".join([*indented(output), file.read_text()]))
    assert telegraft("validate", "--config", file, "--join")[0] == 0


def test_commands_that_open_no_port_accept_a_configuration_that_the_node_refuses(file):
    write(file, **REMOTE)
    assert telegraft("init", "--config", file)[0] == 0
    assert telegraft("doctor", "--config", file)[0] == 0
    assert "holds no entries" in telegraft("backup", file.parent / "chat.backup", "--config", file)[1]
