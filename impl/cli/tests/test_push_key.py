"""Creating the push key, and the options that name it. No node runs here."""

import sys

import pytest
import tomli_w

from impl.chat.push.settings import load_push_settings
from impl.cli import push_key, validate
from impl.cli.dev_cluster_layout import enable_push, node_config, node_folder
from impl.runtime.config import ConfigError, load_config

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
