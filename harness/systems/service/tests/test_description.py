"""A file becomes an adapter, or an error that names the line of its mistake."""

from pathlib import Path

import pytest

from harness.systems.registry import SystemUnusable, load
from harness.systems.system import Site

DOCS = Path(__file__).parents[4] / "docs"

GOOD = '''# port = 1, colour = 2
command = """env \\
  colour = $name"""
port = 80

[http]
healthy.request = "GET /"
read = { request = "GET /$key", null = [404] }
write = { request = "PUT /$key/$value" }
'''


@pytest.fixture
def adapter(tmp_path):
    def adapter(text, encoding="utf-8"):
        (tmp_path / "store.toml").write_bytes(text.encode(encoding))
        return load(str(tmp_path / "store.toml"))

    return adapter


def second_of_two():
    sites = {}
    for n in (1, 2):
        sites[n] = Site(n, Path(), {}, {}, sites, host_name=f"node{n}")
    return sites[2]


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("port = 80", "port = 80\ncolour = 1", "line 5: unknown key 'colour'; expected any of"),
        ("port = 80", '"prot" = 80', "line 4: unknown key 'prot'; did you mean `port`"),
        ("null =", "body =", "line 8: unknown key 'body'"),
        ("write =", "wirte =", "line 9: unknown key 'wirte'; did you mean `write`"),
        ("[http]", "[https]", "line 6: unknown key 'https'"),
        ("[http]", "[environment]\nuser = 'x'\n[http]", "line 7: `user` must come before"),
        ("port = 80", "port = 80000", "line 4: `port`: input should be less"),
        ("port = 80", "", "toml: `port`: a value is required"),
        ("port = 80", "port = ", "at line 4"),
        ("$name", "'$name", "line 2: `command`: no closing quotation"),
        ("port = 80", "port = 80\nvolumes = [\n'data']", "line 5: `volumes`: expected an absolute path"),
        ("port = 80", "port = 80\nmodel = 'cas-register'", "line 7: the model cas-register needs cas"),
        ("port = 80", "port = 80\nclient = 'cat'", "line 5: give either"),
        ("env ", "env\xa0", "line 2: `command`: it has a no-break space"),
        ("/$value", "", "line 9: the request for `write` must use"),
        ("GET /$key", "GET /$key\\r\\nHost: x", "line 8: `http.read.request`: expected a method"),
        ("null =", "false =", "line 8: `read` returns a value"),
    ],
)
def test_mistake_names_its_line(adapter, old, new, message):
    with pytest.raises(SystemUnusable, match=message):
        adapter(GOOD.replace(old, new))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_file_from_windows_means_the_same(adapter, encoding):
    service = adapter(GOOD.replace("\n", "\r\n"), encoding)()
    assert service.commands(second_of_two()) == [["env", "colour", "=", "node2"]]
    assert (service.name, service.models, service.has_leader) == ("store", ("register",), False)


def test_variables_are_replaced_within_words_and_those_of_a_shell_stay(adapter, tmp_path):
    command = "./server $peers 'all=$peers' ${id}0/$nodes '$$ $HOME $names'"
    service = adapter(f'command = "{command}"\npeer_separator = " "\nport = 1\nclient = "cat"')()
    words = [str(tmp_path / "server"), "node1", "node2", "all=node1 node2", "20/2", "$$ $HOME $names"]
    assert service.commands(second_of_two()) == [words]
    assert "server is not an executable file" in service.missing()


def test_examples_are_well_formed_and_the_tutorial_quotes_one():
    files = sorted((DOCS / "examples/services").glob("*.toml"))
    assert len([load(str(file)) for file in files]) == 5
    assert files[0].read_text().partition("\n")[2] in (DOCS / "faults/services.md").read_text()


def test_advice_explains_what_the_log_names(adapter, tmp_path):
    (tmp_path / "server.py").touch()
    service = adapter('command = "python server.py $adress"\nport = 1\nclient = "cat"')()
    assert "$adress was not replaced" in service.advice("cannot bind $adress")
    assert "$here/server.py" in service.advice("cannot open nodes/1/server.py")
    assert service.advice("out of memory") == ""


def test_path_of_the_nodes_does_not_apply_to_the_client(adapter):
    rest = '\nport = 1\nclient = "cat"\nenvironment.PATH = "/absent"'
    assert adapter(f'command = "/bin/sh"{rest}')().missing() == ""
    assert adapter(f'command = "sh"{rest}')().missing() == "sh is not on PATH"
