"""Configuration: every mistake names the file, the key and what to do."""

import pytest
lazy import tomli_w

from telegraft.impl.cli.cluster.dev_cluster_layout import node_config
from telegraft.impl.client.http.connections import CA_VARIABLE, CERTIFICATE_VARIABLE
from telegraft.impl.runtime.config import (
    MAX_FILE_BYTES,
    ConfigError,
    is_configured_by_environment,
    load_config,
    read_toml,
)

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


def test_a_valid_file_is_loaded(tmp_path):
    config = load_config(write(tmp_path, GOOD))
    assert config.voters == (1, 2, 3)
    assert config.data_dir == tmp_path / "data"


def test_certificates_lie_beside_the_file_and_clients_are_informed_of_https(tmp_path):
    text = 'peer_certificate = "certs/1.pem"\npeer_ca = "/ca.pem"\nhttp_certificate = "certs/1.pem"\n' + GOOD
    config = load_config(write(tmp_path, text))
    assert config.peer_certificate == config.http_certificate == tmp_path / "certs" / "1.pem"
    assert (str(config.peer_ca), config.url) == ("/ca.pem", "https://127.0.0.1:8101")


@pytest.mark.parametrize(
    "text",
    [
        GOOD.replace("127.0.0.1:8101", "0.0.0.0:8101"),
        'proxies = ["127.0.0.1"]\n' + GOOD,
        'advertise_url = "https://chat.example.org"\n' + GOOD,
    ],
    ids=["address", "proxies", "url"],
)
def test_user_header_is_trusted_only_by_choice_and_on_loopback(tmp_path, text):
    assert not load_config(write(tmp_path, GOOD)).trust_user_header
    assert load_config(write(tmp_path, f"trust_user_header = true\n{GOOD}")).trust_user_header
    with pytest.raises(ConfigError, match="trust_user_header lets every client act as any user"):
        load_config(write(tmp_path, f"trust_user_header = true\n{text}"))


def test_client_variables_are_not_read_as_options(tmp_path, monkeypatch):
    for variable in (CA_VARIABLE, CERTIFICATE_VARIABLE):
        monkeypatch.setenv(variable, "a.pem")
    assert load_config(write(tmp_path, GOOD)).peer_certificate is None


def test_a_node_may_listen_everywhere_if_it_reports_where_it_is(tmp_path):
    text = 'advertise_peer = "10.0.0.1:9101"\n' + GOOD.replace("127.0.0.1:9101", "0.0.0.0:9101")
    assert load_config(write(tmp_path, text)).reply_to == "10.0.0.1:9101"


def test_the_environment_overrides_the_file(tmp_path, monkeypatch):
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
        ('http_key = "a"\n' + GOOD, ["http_key is set without http_certificate"]),
        ('peer_certificate = "a"\n' + GOOD, ["peer_certificate is set without peer_ca"]),
        ("cluster = ", ["not a TOML file"]),
    ],
)
def test_an_invalid_option_is_named_in_the_error(tmp_path, text, words):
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
    for malformed in ("http://chat.corp", "[" * 130_000):
        monkeypatch.setenv("TELEGRAFT_ALLOWED_ORIGINS", malformed)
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
    for node_id in (1, 2, 3):
        config = load_config(write(tmp_path, tomli_w.dumps(node_config(node_id, 3, 8101, 9101))))
        assert config.node_id == node_id
        assert config.voters == (1, 2, 3)


REQUIRED = {"CLUSTER": "tea", "NODE_ID": "1", "DATA_DIR": "/data", "HTTP": "127.0.0.1:8101", "PEER": "127.0.0.1:9101"}


@pytest.fixture
def variables(monkeypatch):
    """Set the required options in the environment, and return a function that sets more."""

    def set_all(**values):
        for name, value in values.items():
            monkeypatch.setenv(f"TELEGRAFT_{name}", value)

    set_all(**REQUIRED)
    return set_all


def test_the_environment_alone_configures_a_node(variables):
    variables(PEERS='{"2": "b:9101", "3": "c:9101"}', HTTP_CERTIFICATE="", PROXIES="")
    config = load_config()
    assert (config.voters, str(config.data_dir), config.url) == ((1, 2, 3), "/data", "http://127.0.0.1:8101")
    assert is_configured_by_environment()


@pytest.mark.parametrize("ending", ["\r", "\n", "\r\n"])
def test_line_endings_in_variables_are_ignored(variables, ending):
    expected = load_config()
    variables(**{name: value + ending for name, value in REQUIRED.items()}, HTTP_CERTIFICATE=ending)
    assert load_config() == expected


@pytest.mark.parametrize("name", REQUIRED)
def test_a_missing_variable_is_named(variables, name):
    variables(**{name: ""})
    with pytest.raises(ConfigError, match=f"^environment variable TELEGRAFT_{name} is not set: .* --config$"):
        load_config()
    assert not is_configured_by_environment()


@pytest.mark.parametrize(("pod", "node_id"), [("telegraft-0", 1), ("eu-2-chat-11", 12)])
def test_a_node_id_is_the_ordinal_of_its_pod_plus_one(variables, pod, node_id):
    variables(NODE_ID=f"pod:{pod}")
    assert load_config().node_id == node_id


@pytest.mark.parametrize("pod", ["telegraft-7d9f8c6b5-x2k4q", "$(POD_NAME)", "", "telegraft-" + "9" * 5000])
def test_a_pod_without_an_ordinal_is_refused(variables, pod):
    variables(NODE_ID=f"pod:{pod}")
    with pytest.raises(ConfigError, match=r"TELEGRAFT_NODE_ID: .*must end in its ordinal"):
        load_config()


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("HTTP_CERT", "HTTP_CERTIFICATE"),
        ("HTTPS_CERT_FILE", "HTTP_CERTIFICATE"),
        ("PEER_CERT", "PEER_CERTIFICATE"),
        ("PEER_CA_PATH", "PEER_CA"),
        ("CERT", "HTTP_CERTIFICATE or TELEGRAFT_PEER_CERTIFICATE"),
        ("PROXY", "PROXIES"),
        ("DATA", "DATA_DIR"),
        ("DATA_DIRECTORY", "DATA_DIR"),
        ("ID", "NODE_ID"),
        ("URL_ADVERTISE", "ADVERTISE_URL"),
        ("ALLOW_PLAIN", "HTTP_ALLOW_PLAIN or TELEGRAFT_PEER_ALLOW_PLAIN"),
    ],
)
def test_a_fragment_of_an_option_is_refused_unless_it_is_empty(variables, name, options):
    variables(**{name: "x"})
    with pytest.raises(ConfigError, match=rf"TELEGRAFT_{name}: unknown option: did you mean TELEGRAFT_{options}\?"):
        load_config()
    variables(**{name: ""})
    assert load_config().http == REQUIRED["HTTP"]


@pytest.mark.parametrize("name", ["DATA", "NODE", "HTTP_CERT"])
def test_with_a_file_only_validation_refuses_a_fragment(variables, name, tmp_path):
    """Commit e270315c starts with these variables."""
    variables(**{name: "x"})
    (path := tmp_path / "node.toml").write_text("")
    assert load_config(path).http == REQUIRED["HTTP"]
    with pytest.raises(ConfigError, match=f"TELEGRAFT_{name}: unknown option"):
        load_config(path, is_strict=True)


def test_variables_of_clients_and_bots_are_ignored(variables):
    names = ("URL", "CA", "TOKEN", "CLIENT_CERTIFICATE", "USER", "PASSWORD", "CHAT", "CHAT_ID", "VERSION", "S3", "")
    variables(**dict.fromkeys(names, "x"), DATABASE="x", PERMISSIONS="x", TICKET="x")
    assert load_config().http == REQUIRED["HTTP"]


@pytest.mark.parametrize("service", ["", "PEERS_", "HTTP_", "STATE_MACHINE_", "PROXY_", "NODE_1_"])
def test_service_links_of_kubernetes_are_ignored(variables, service):
    links = {"PORT": "tcp://10.96.0.7:8101", "PORT_8101_TCP_PORT": "8101", "SERVICE_HOST": "10.96.0.7"}
    links |= {"SERVICE_PORT": "8101", "SERVICE_PORT_HTTP": "8101", "PORT_8101_TCP_ADDR": "10.96.0.7"}
    variables(**{service + name: value for name, value in links.items()})
    assert load_config().http == REQUIRED["HTTP"]


@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_file_may_have_a_byte_order_mark(tmp_path, encoding, newline):
    text = GOOD.replace('"data"', '"données"')
    expected = load_config(path := write(tmp_path, text))
    path.write_bytes(("\ufeff" + text.replace("\n", newline)).encode(encoding))
    assert load_config(path) == expected


@pytest.mark.parametrize(
    ("content", "words"),
    [
        ("\n# Zürich".encode("cp1252"), "line 2 is not valid utf-8: save the file as UTF-8"),
        ("cluster = “tea”".encode(), r"\u201ctea\u201d': use plain quotes and spaces"),
        ('cluster =\xa0"tea"'.encode(), r"=\xa0"),
        (b"```toml\n", "'```toml'"),
        (b"#" * (MAX_FILE_BYTES + 1), "larger than"),
        (b"a = " + b"[" * 5000 + b"]" * 5000, "nested more than 64 deep"),
        (b"a = " + b"{a.a = " * 33 + b"1" + b"}" * 33, "nested more than 64 deep"),
        (b"b = '#'\n" + b'a . "=".' * 15_000 + b"a = 1", "nested more than 64 deep"),
        (b"a = " + b"1" * 5000, "too many digits"),
    ],
    ids=[
        "legacy encoding",
        "typographic quotes",
        "no-break space",
        "code fence",
        "too large",
        "arrays",
        "tables",
        "dots",
        "digits",
    ],
)
def test_the_cause_of_an_unreadable_file_is_named(tmp_path, content, words):
    (path := tmp_path / "node.toml").write_bytes(content)
    with pytest.raises(ConfigError) as caught:
        load_config(path)
    assert words in str(caught.value)


@pytest.mark.parametrize("form", ['"\\"{}"', "'{}'", '"""\n"{}\n""""', "'''\n'{}\n'''", "1 # {}"])
def test_dots_in_a_text_are_no_nesting(tmp_path, form):
    (path := tmp_path / "any.toml").write_text(f"a = {form.format('a.' * 99)}\nb = [{'1.5, ' * 99}]")
    assert read_toml(path, "--config").keys() == {"a", "b"}
