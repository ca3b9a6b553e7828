"""Configuration: every mistake names the file, the key and what to do."""

import pytest

from impl.cli.dev_cluster_layout import node_config
from impl.client.connections import CA_VARIABLE, CERTIFICATE_VARIABLE
from impl.runtime.config import ConfigError, load_config

GOOD = """
cluster = "tea"
node_id = 1
data_dir = "data"
http = "127.0.0.1:8101"
peer = "127.0.0.1:9101"
[peers]
2 = "127.0.0.1:9102"
3 = "127.0.0.1:9103"
"""


def write(folder, text):
    path = folder / "node.toml"
    path.write_text(text, encoding="utf-8")
    return path


def test_a_good_file(tmp_path):
    config = load_config(write(tmp_path, GOOD))
    assert config.voters == (1, 2, 3)
    assert config.data_dir == tmp_path / "data"


def test_certificates_lie_beside_the_file_and_clients_are_informed_of_https(tmp_path):
    text = 'peer_certificate = "certs/1.pem"\npeer_ca = "/ca.pem"\nhttp_certificate = "certs/1.pem"\n' + GOOD
    config = load_config(write(tmp_path, text))
    assert config.peer_certificate == config.http_certificate == tmp_path / "certs" / "1.pem"
    assert (str(config.peer_ca), config.url) == ("/ca.pem", "https://127.0.0.1:8101")


def test_variables_of_clients_are_no_options(tmp_path, monkeypatch):
    for variable in (CA_VARIABLE, CERTIFICATE_VARIABLE):
        monkeypatch.setenv(variable, "a.pem")
    assert load_config(write(tmp_path, GOOD)).peer_certificate is None


def test_a_node_may_listen_everywhere_if_it_reports_where_it_is(tmp_path):
    text = 'advertise_peer = "10.0.0.1:9101"\n' + GOOD.replace("127.0.0.1:9101", "0.0.0.0:9101")
    assert load_config(write(tmp_path, text)).reply_to == "10.0.0.1:9101"


def test_the_environment_comes_on_top(tmp_path, monkeypatch):
    monkeypatch.setenv("TELEGRAFT_HTTP", "127.0.0.1:8999")
    assert load_config(write(tmp_path, GOOD)).http == "127.0.0.1:8999"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("elction_ticks = 5\n" + GOOD, ["elction_ticks", "did you mean 'election_ticks'"]),
        ("zzz = 5\n" + GOOD, ["zzz", "known keys", "heartbeat_ticks"]),
        (GOOD.replace('cluster = "tea"', ""), ["'cluster' is missing"]),
        (GOOD.replace("node_id = 1", "node_id = 0"), ["node_id", "greater than 0"]),
        (GOOD.replace("8101", "0"), ["http", "'127.0.0.1:0' is not an address", "1 to 65535"]),
        (GOOD.replace("127.0.0.1:9102", "nowhere"), ["peers.2", "'nowhere' is not an address"]),
        ("heartbeat_ticks = 50\n" + GOOD, ["node.toml: heartbeat_ticks (50) must be less than election_ticks (30)"]),
        (GOOD.replace("9101", "8101"), ["http and peer are both 127.0.0.1:8101"]),
        (GOOD.replace("127.0.0.1:9101", "0.0.0.0:9101"), ["peer is 0.0.0.0:9101", "advertise_peer"]),
        (GOOD.replace("127.0.0.1:9101", "[::]:9101"), ["peer is [::]:9101", "advertise_peer"]),
        ('peer_key = "a"\n' + GOOD, ["peer_key is set without peer_certificate"]),
        ("http_allow_plain = true\n" + GOOD, ["http_allow_plain is set without http_certificate"]),
        ('peer_certificate = "a"\n' + GOOD, ["peer_certificate is set without peer_ca"]),
        ("cluster = ", ["not a TOML file"]),
    ],
)
def test_a_mistake_is_named(tmp_path, text, words):
    path = write(tmp_path, text)
    with pytest.raises(ConfigError) as caught:
        load_config(path)
    for word in [str(path), *words]:
        assert word in str(caught.value)


def test_origins_are_kept_as_browsers_write_them(tmp_path, monkeypatch):
    assert load_config(write(tmp_path, GOOD)).allowed_origins == ()
    text = 'allowed_origins = ["http://Chat.corp:80/", "https://chat.corp:8443", "http://büro.corp"]\n' + GOOD
    expected = ("http://chat.corp", "https://chat.corp:8443", "http://xn--bro-hoa.corp")
    assert load_config(write(tmp_path, text)).allowed_origins == expected
    monkeypatch.setenv("TELEGRAFT_ALLOWED_ORIGINS", '["capacitor://localhost"]')
    assert load_config(write(tmp_path, text)).allowed_origins == ("capacitor://localhost",)
    monkeypatch.setenv("TELEGRAFT_ALLOWED_ORIGINS", "http://chat.corp")
    with pytest.raises(ConfigError, match=r"allowed_origins.*as JSON"):
        load_config(write(tmp_path, text))


@pytest.mark.parametrize(
    "origin",
    [
        "*",
        "null",
        "chat.corp:8080",
        "http://*.corp",
        "http://chat.corp/app",
        "http://chat.corp?x",
        "http://ann@chat.corp",
        "http://chat.corp:99999",
        "file://",
        "http://chat.corp,http://more.corp",
    ],
)
def test_an_origin_that_no_browser_sends_is_a_mistake(tmp_path, origin):
    with pytest.raises(ConfigError, match=r"allowed_origins\.0: .* is not an origin: write scheme://host"):
        load_config(write(tmp_path, f'allowed_origins = ["{origin}"]\n{GOOD}'))


@pytest.mark.parametrize(("options", "most_ms"), [("", 270), ("tick_ms = 20\nelection_ticks = 10\n", 140)])
def test_a_lease_ends_three_ticks_before_another_leader_may_be_elected(tmp_path, options, most_ms):
    """A driver may deliver two ticks early, and the first may be nearly over when it is counted."""
    assert load_config(write(tmp_path, f"lease_ms = {most_ms}\n{options}{GOOD}")).lease_ms == most_ms
    with pytest.raises(ConfigError, match=rf"lease_ms \({most_ms + 1}\) must be at most .* \({most_ms}\)"):
        load_config(write(tmp_path, f"lease_ms = {most_ms + 1}\n{options}{GOOD}"))


def test_a_mistake_in_the_environment_is_distinguished_from_one_in_the_file(tmp_path, monkeypatch):
    path = write(tmp_path, GOOD)
    monkeypatch.setenv("TELEGRAFT_NODE_ID", "abc")
    with pytest.raises(ConfigError, match="environment variable TELEGRAFT_NODE_ID: node_id"):
        load_config(path)
    monkeypatch.delenv("TELEGRAFT_NODE_ID")
    monkeypatch.setenv("TELEGRAFT_PEERS", "{bad")
    with pytest.raises(ConfigError, match="environment"):
        load_config(path)


@pytest.mark.parametrize(
    ("variable", "option"), [("TELEGRAFT_LEASE_MSX", "lease_ms"), ("TELEGRAFT_SNAPSHOT_ENTRYS", "snapshot_entries")]
)
def test_a_variable_that_is_nearly_an_option_is_refused(variable, option, tmp_path, monkeypatch):
    monkeypatch.setenv(variable, "3")
    with pytest.raises(
        ConfigError, match=f"environment variable {variable}: .* did you mean TELEGRAFT_{option.upper()}"
    ):
        load_config(write(tmp_path, GOOD))


def test_variables_of_others_and_the_case_of_ours_do_not_matter(tmp_path, monkeypatch):
    monkeypatch.setenv("TELEGRAFT_CORPORA", "/somewhere")
    monkeypatch.setenv("TELEGRAFT_CORS_ALLOWED_ORIGINS", "*")  # of a proxy, for example
    monkeypatch.setenv("telegraft_lease_ms", "3")
    assert load_config(write(tmp_path, GOOD)).lease_ms == 3


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(ConfigError, match=r"absent\.toml: cannot be read"):
        load_config(tmp_path / "absent.toml")


def test_the_local_cluster_writes_configurations_that_load(tmp_path):
    import tomli_w

    for node_id in (1, 2, 3):
        config = load_config(write(tmp_path, tomli_w.dumps(node_config(node_id, 3, 8101, 9101))))
        assert config.node_id == node_id
        assert config.voters == (1, 2, 3)
