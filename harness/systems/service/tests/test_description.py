"""A file becomes an adapter, or an error that names the line of its mistake."""

import json
from contextlib import closing
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from telegraft.harness.cluster.machines.tests.local_images import save_image
from telegraft.harness.systems.registry import SystemUnusable, load
from telegraft.harness.systems.service.adapter import scratch_patterns
from telegraft.harness.systems.system import Site

DOCS = Path(__file__).resolve().parents[4] / "docs"

GOOD = '''# port = 1, colour = 2
command = """env \\
  colour = $name"""
port = 80

[http]
healthy.request = "GET /"
read = { request = "GET /$key", null = [404] }
write = { request = "PUT /$key/$value" }
'''

REST = '\nport = 1\nclient = "cat"'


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
        ("null =", "cookie =", "line 8: unknown key 'cookie'"),
        ("null =", "cookie =", r"false\. See `telegraft manual reference/system_file`"),
        ("null =", "nul =", r"`null`\? See `telegraft manual reference/system_file`"),
        ("write =", "wirte =", "line 9: unknown key 'wirte'; did you mean `write`"),
        ("[http]", "[https]", "line 6: unknown key 'https'"),
        ("write =", "user = 'x'\nwrite =", "line 9: `user` must come before"),
        ("port = 80", "[environment]\nport = 80", "`port`: a value is required before the first table"),
        ("port = 80", "port = 80000", "line 4: `port`: input should be less"),
        ("port = 80", "", "toml: `port`: a value is required"),
        ("port = 80", "port = ", "at line 4"),
        ("$name", "$NODE_DIR/data", "line 2: .* Use a relative path"),
        ("$name", "'$name", "line 2: `command`: no closing quotation"),
        ("port = 80", "port = 80\nvolumes = [\n'data']", "line 5: `volumes`: expected an absolute path"),
        ("port = 80", "port = 80\nmodel = 'cas-register'", "line 7: the model cas-register needs cas"),
        ("port = 80", "port = 80\nclient = 'cat'", "line 5: give either"),
        ("env ", "env\xa0", "line 2: `command`: it has a no-break space"),
        ("port = 80", "port = 80\nvolumes = ['$name/data']", "line 5: `volumes`: expected an absolute path"),
        ("GET /$key", "GET /$id/$key", "line 8: .* no other variable. Write .{} for a dollar sign"),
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


def test_example_applications_are_well_formed_and_their_tutorial_quotes_one():
    folder = DOCS / "examples/applications"
    assert [load(str(file)).warnings for file in folder.glob("*.toml")] == [()] * 6
    assert (folder / "comments.toml").read_text() in (DOCS / "faults/applications.md").read_text()


def test_advice_explains_what_the_log_names(adapter, tmp_path):
    (tmp_path / "server.py").touch()
    service = adapter('command = "python server.py node$adress"\nport = 1\nclient = "cat"')()
    assert "$adress was not replaced" in service.programs["node"].advice("cannot bind $adress")
    assert "$here/server.py" in service.programs["node"].advice("cannot open nodes/1/server.py")
    assert service.programs["node"].advice("out of memory") == ""


def test_path_of_the_nodes_does_not_apply_to_the_client(adapter):
    rest = '\nport = 1\nclient = "cat"\nenvironment.PATH = "/absent"'
    assert adapter(f'command = "/bin/sh"{rest}')().missing() == ""
    assert adapter(f'command = "sh"{rest}')().missing() == "sh is not on PATH"


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        # As in release 0.7.0.
        ("echo $$ > pid", "echo $$ > pid"),
        ("$$id $$name $$$id $${id} ${$id}", "$2 $node2 $$2 $2 ${2}"),
        (r"\$id \$HOME \\$name", r"\2 \$HOME \\node2"),
        ("${name} ${id:-1} ${$}id $identity", "node2 ${id:-1} ${$}id $identity"),
        ("${} ${}HOME ${}identity ${}{x}", "${} ${}HOME ${}identity ${}{x}"),
        # The escape.
        ("${}id ${}{name}x ${}here/$id $${}id", "$id ${name}x $here/2 $$id"),
        ("$peers", "$id=1,$id=2"),
    ],
)
def test_dollar_signs_keep_their_meaning_and_one_spelling_is_an_escape(adapter, written, meant):
    service = adapter(f"command = {json.dumps(['env', written])}\npeer = '${{}}id=$id'{REST}")()
    assert service.commands(second_of_two()) == [["env", meant]]


def test_request_has_two_spellings_of_a_dollar_sign(adapter):
    read = adapter(GOOD.replace("GET /$key", "GET /$key?${}id&$$name&$${}&${}$key")).description.http["read"]
    assert read.template.fill({"key": "k"}).path == "/k?$id&$name&${}&$k"


def test_folder_of_the_file_is_plain_text(tmp_path):
    folder = tmp_path / "$id[1]"
    folder.mkdir()
    (folder / "store.toml").write_text(f'command = "$here/server"\nscratch_files = ["$here/$name/*"]{REST}')
    service = load(str(folder / "store.toml"))()
    with closing(service.plain_paths):
        assert Path(service.commands(second_of_two())[0][0]).resolve() == folder / "server"

    (pattern,) = scratch_patterns(service, second_of_two())
    assert fnmatchcase(f"{folder}/node2/cache", pattern)
    assert not fnmatchcase(f"{folder}/node1/cache", pattern)


def test_programs_and_their_search_path_may_have_variables(adapter, tmp_path):
    (tmp_path / "server").touch(0o755)
    assert adapter(f'command = "server"\nenvironment.PATH = "$here"{REST}')().missing() == ""
    assert adapter(f'command = "server"\nenvironment.PATH = "/opt/$name"{REST}')().missing() == ""
    service = adapter('entrypoint = "./$name/run"\ncommand = "$id"\nclient = "./client$id"\nport = 1')()
    assert service.missing() == ""
    assert service.commands(second_of_two()) == [[f"{tmp_path}/node2/run", "2"]]


def test_image_is_found_through_here_and_refuses_the_variables_of_a_node(adapter, tmp_path):
    save_image(tmp_path / "1.tar", [], Cmd=["server"])
    assert adapter(f'image = "$here/1.tar"{REST}')().missing() == ""
    assert "`image` cannot use $id" in adapter(f'image = "$here/$id.tar"{REST}')().missing()


@pytest.mark.parametrize(
    ("word", "expected"),
    [
        ("--id=$id", "--id=2"),
        ("id=$id", "id=2"),
        ("exec server id=n$id name=a-${name}", "exec server id=n2 name=a-node2"),
        ("exec server $name ${}id", "exec server node2 $id"),
        ("name=$(hostname); exec server $name $id", "name=$(hostname); exec server $name 2"),
        ("for id in 1 2; do mkdir $name-$id; done", "for id in 1 2; do mkdir node2-$id; done"),
        ("while read -r id name; do echo $id ${name}; done", "while read -r id name; do echo $id ${name}; done"),
        ("server -l name=x --host $name", "server -l name=x --host node2"),
        ("exec server $address", "exec server $address"),
    ],
)
def test_own_command_of_an_image_keeps_the_variables_that_the_image_sets(adapter, tmp_path, word, expected):
    save_image(tmp_path / "i.tar", [], Entrypoint=["run"], Cmd=[word], Env=["address=own"])
    assert adapter(f'image = "i.tar"{REST}')().commands(second_of_two()) == [["run", expected]]


@pytest.mark.parametrize("key", ["command", "entrypoint", "client"])
@pytest.mark.parametrize(
    ("command", "named"),
    [
        ("server # the first\n --fast", "`#`"),
        ("server >log 2>&1 &", "`>log`, `2>&1`, `&`"),
        ("cd data; init && server | tee", "`data;`, `&&`, `|`"),
        ("server --dir=$HOME/a ~/b $(hostname)", "`--dir=$HOME/a`, `~/b`, `$(hostname)`"),
        ("sh -c 'server' > \"a log\"", "`>`"),
        (["init", "-v", "&&", "server", "<", "input", "|", "tee"], "`&&`, `<`, `|`"),
    ],
)
def test_shell_syntax_is_refused(adapter, key, command, named):
    keys = {"command": "server", "client": "cat", "port": 1} | {key: command}
    with pytest.raises(SystemUnusable, match=f"line {list(keys).index(key) + 1}: no shell runs `{key}`") as refusal:
        adapter("\n".join(f"{name} = {json.dumps(value)}" for name, value in keys.items()))
    assert f" {named} " in str(refusal.value)


@pytest.mark.parametrize(
    "command",
    [
        ["psql", "-F", "|", "shop"],
        "sh -c 'A=1 init && server $HOME > log 2>&1; # done'",
        'sh -c "echo \\"a\\" | server"',
        "server '#' \">\" \\; --prompt='> ' '$HOME'",
        "server --url=http://a/?b=1&c=2#d --peers=a;b Outer$Inner lib/* mode=fast $here/$id ${}id",
        ["sh", "-c", "init && server > log"],
        ["server", "#general", "<config/>", 1],
        ["redis-cli", "XREADGROUP", "STREAMS", "jobs", ">", "#"],
        ["find", "-exec", "cat", "{}", ";", "-print"],
    ],
)
def test_quoted_syntax_and_ordinary_arguments_are_accepted(adapter, command):
    assert adapter(f"command = {json.dumps(command)}{REST}").warnings == ()


def test_assignment_is_no_program_but_may_be_an_argument_of_an_image(adapter):
    assert "put `env` before it" in adapter(f'command = "MODE=fast server"{REST}')().missing()
    assert adapter(f'image = "i.tar"\ncommand = "MODE=fast"{REST}').warnings == ()


@pytest.mark.parametrize("table", ["environment", "files", "tier.db.environment"])
@pytest.mark.parametrize("name", ["user", "protocol", "tier", "restart", "action", "nodes"])
def test_variable_or_file_may_have_the_name_of_a_key(adapter, table, name):
    assert adapter(f'command = "server"{REST}\n[tier.db]\ncommand = "db"\n[{table}]\n{name} = "x"').warnings == ()


@pytest.mark.parametrize("table", ["environment", "tier.db.environment"])
def test_check_among_the_variables_is_refused(adapter, table):
    with pytest.raises(SystemUnusable, match=rf"line 7: `check` is an entry of \[{table}\]"):
        adapter(f'command = "server"{REST}\n[tier.db]\ncommand = "db"\n[{table}]\ncheck = "true"')


def test_unknown_variable_in_a_header_is_refused(adapter):
    http = """
    [http]
    add = { request = "PUT /$key/$value", headers = { Idempotency-Key = "$uuid" } }
    read.request = "GET /$key"
    healthy.request = "GET /"
    """
    text = f'command = "server"\nport = 80\nmodel = "set"{http}'
    with pytest.raises(SystemUnusable, match=r"a header of `add` has `\$uuid`, which is not replaced"):
        adapter(text)
    assert adapter(text.replace("$uuid", "${}uuid")).warnings == ()


@pytest.mark.parametrize("line", ['volumes = ["/$ID"]', 'scratch_files = ["/$ID/*"]', 'files."/$ID" = "$HOME"'])
def test_unknown_variable_in_a_path_is_refused(adapter, line):
    with pytest.raises(SystemUnusable, match=r"has `\$ID`, which is not replaced"):
        adapter(f'command = "server"\n{line}{REST}')
    assert adapter(f'command = "server"\n{line.replace("$ID", "$id")}{REST}').warnings == ()
