"""Creating the push key, and the options that name it. No node runs here."""

import sys

import pytest
import tomli_w

from telegraft.impl.chat.push.keys import ServerKey, new_key
from telegraft.impl.chat.push.settings import load_push_settings
from telegraft.impl.cli import push_key
from telegraft.impl.cli.cluster.dev_cluster_layout import ClusterError, enable_push, node_config, node_folder
from telegraft.impl.cli.node import validate
from telegraft.impl.runtime.config import ConfigError, load_config

CONTACT = "mailto:ops@example.org"


def configure(data_dir, node_id=1, **options):
    file = node_folder(data_dir, node_id) / "node.toml"
    file.parent.mkdir()
    file.write_text(tomli_w.dumps(node_config(node_id, 2, 8101, 9101) | options))
    return file


def test_key_is_private_and_never_overwritten(tmp_path):
    file = tmp_path / "push.pem"
    assert push_key.main(file) == 0
    key = file.read_bytes()
    assert push_key.main(file) == push_key.main(tmp_path / "missing" / "push.pem") == 2
    assert (file.read_bytes(), file.stat().st_mode & 0o777) == (key, 0o600)


def test_development_cluster_gets_one_key_and_keeps_it(tmp_path):
    files = {1: configure(tmp_path), 2: configure(tmp_path, 2, push_key_file="")}
    keys = set()
    for _ in range(2):
        enable_push(tmp_path, {node_id: load_config(file) for node_id, file in files.items()}, CONTACT)
        keys |= {load_push_settings(load_config(file)).key.public for file in files.values()}
    assert len(keys) == 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"push_key_file": "missing.pem"}, "cannot be read"),
        ({"push_key_file": "node.toml"}, "not an unencrypted P-256 key"),
        ({"push_key_file": "push.pem", "push_contact": ""}, "without push_contact"),
        ({"push_contact": "ops@example.org"}, "not a contact"),
        ({"push_contact": "mailto:<ops@example.org>"}, "not a contact"),
        ({"push_contact": "mailto:mailto:ops@example.org"}, "not a contact"),
        ({"push_contact": "mailto:ops@localhost"}, "public domain"),
        ({"push_contact": "https://localhost:8101/a.html"}, "public domain"),
        ({"push_hosts": ["*"]}, "not a host"),
    ],
)
def test_validate_explains_a_wrong_push_option(tmp_path, capfd, options, message):
    assert validate.main(configure(tmp_path, **{"push_contact": CONTACT} | options)) == 2
    assert message in capfd.readouterr().err


def test_extra_is_needed_only_with_a_key(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "http_ece", None)
    assert load_push_settings(load_config(configure(tmp_path))) is None
    with pytest.raises(ConfigError, match=r"telegraft\[push\]"):
        load_push_settings(load_config(configure(tmp_path, 2, push_key_file="push.pem", push_contact=CONTACT)))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_enabling_push_keeps_the_comments_and_the_mode_of_a_file(tmp_path, encoding):
    file = configure(tmp_path)
    rest = f"# push_contact = 'none'\n{file.read_text()}# caf\u00e9\n"
    file.write_text(f"push_contact='https://example.org/#ops'  # ours\n{rest}", encoding, newline="\r\n")
    file.chmod(0o600)

    enable_push(tmp_path, {1: load_config(file)}, CONTACT)
    assert file.read_text("utf-8") == f'push_key_file = "../push.pem"\npush_contact = "{CONTACT}"  # ours\n{rest}'
    assert file.stat().st_mode & 0o777 == 0o600


def test_file_that_cannot_be_edited_safely_is_left_alone(tmp_path):
    file = configure(tmp_path)
    text = f'push_contact = """\nhttps://example.org"""\n{file.read_text()}'
    file.write_text(text)
    with pytest.raises(ClusterError, match="by hand"):
        enable_push(tmp_path, {1: load_config(file)}, CONTACT)
    assert file.read_text() == text


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_key_that_was_pasted_on_windows_is_the_same_key(tmp_path, encoding):
    pem = new_key()
    (tmp_path / "push.pem").write_text(pem.decode().replace("\n", "\r\n  "), encoding)
    file = configure(tmp_path, push_key_file="../push.pem", push_contact=CONTACT)
    assert load_push_settings(load_config(file)).key.public == ServerKey(pem, CONTACT).public


def test_validate_explains_unreadable_certificate_authorities(tmp_path, monkeypatch, capfd):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "missing.pem"))
    push_key.create_key(tmp_path / "push.pem")
    assert validate.main(configure(tmp_path, push_key_file="../push.pem", push_contact=CONTACT)) == 2
    assert "SSL_CERT_FILE" in capfd.readouterr().err
