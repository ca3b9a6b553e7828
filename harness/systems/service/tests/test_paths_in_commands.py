"""Real shells run the commands of a file whose folder has a hostile name."""

import json
import subprocess

import pytest

from telegraft.harness.systems.service.adapter import adapter_for
from telegraft.harness.systems.service.commands import Call
from telegraft.harness.systems.service.paths_in_commands import UnsafePath, substitute_word
from telegraft.harness.systems.system import Site

HOSTILE = 'My  Ann\'s "$(touch x)" `touch x`; *\\ \n#'


@pytest.fixture
def folder(tmp_path):
    folder = tmp_path / HOSTILE
    folder.mkdir()
    (folder / "data").write_text("found\n")
    (folder / "other data").write_text("found\n")
    return folder


def service(folder, more="", **commands):
    keys = {"command": "true", "port": 80, "load": "true", "check": "true"} | commands
    (folder / "app.toml").write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()) + more)
    return adapter_for(folder / "app.toml")()


def site_in(folder):
    sites = {}
    sites[1] = Site(1, folder, {}, {}, sites)
    return sites[1]


def output_of(command, cwd):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert not list(cwd.rglob("x"))
    return done.stdout + done.stderr


@pytest.mark.parametrize(
    "command",
    [
        "cat $here/data",
        ["cat", "$here/other data"],
        "sh -c 'cd $here && exec cat data'",
        "sh -c 'cd \"$0\" && cat data' $here",
        "env A=1 bash -e -o pipefail -c 'cat ${here}/data | cat'",
        ["/bin/sh", "-ec", 'cat "$here/data"'],
        ["sh", "-c", "cat '$here'/data"],
        ["sh", "-c", 'echo "$(cat $here/data)"'],
        ["sh", "-c", 'echo "$( (cat "$here/data") )"'],
        ["sh", "-c", 'echo "`cat $here/data`"'],
        ["sh", "-c", "# don't $here\n: \\' '\\' \"'\" a#b; cat $here/data"],
        ["sh", "-c", "cat $peers"],
    ],
)
def test_path_stays_one_path(tmp_path, folder, command):
    system = service(folder, 'peer = "$here/data"', command=command)
    assert not system.missing()
    (line,) = system.commands(site_in(tmp_path))
    assert output_of(line, tmp_path) == "found\n"


async def test_folder_of_a_node_stays_one_path(tmp_path, folder):
    call = Call()
    await service(tmp_path, check="sh -c 'cat $NODE_DIR/data'").run_check(call, site_in(folder))
    assert call.stdout.first_lines() == ["found"]

    with pytest.raises(UnsafePath, match="NODE_DIR"):
        await service(tmp_path, check="awk 'BEGIN { print \"$NODE_DIR\" }'").run_check(Call(), site_in(folder))


@pytest.mark.parametrize(("name", "first_line"), [("run.sh", ""), ("run", "#!/usr/bin/env bash\n")])
def test_script_in_files_gets_one_path(tmp_path, folder, name, first_line):
    text = json.dumps(f"{first_line}cat $here/data")
    program = service(folder, f'[files]\n"{name}" = {text}\nconfig = "dir $here"').programs["node"]
    content = program.file_content(name, site_in(tmp_path))
    assert content.startswith(first_line)
    assert output_of(["sh", "-c", content], tmp_path) == "found\n"
    assert program.file_content("config", site_in(tmp_path)) == f"dir {folder}"


@pytest.mark.parametrize("before", ["cat <<END\nit's text\nEND\n", "echo $((1<<2)); "])
def test_special_path_may_follow_a_here_document(tmp_path, folder, before):
    script = substitute_word(f'{before}test -d "$here" && echo found', {"here": str(folder)}, ["sh", "-c"])
    assert output_of(["sh", "-c", script], tmp_path).endswith("found\n")


@pytest.mark.parametrize(
    ("key", "command"),
    [
        ("command", 'env socat TCP-LISTEN:80 "EXEC:sh $here/update.sh"'),
        ("command", ["sh", "-c", 'su app -c "cd $here"']),
        ("command", ["sh", "-c", "flock lock -c '$here/migrate up'"]),
        ("load", ["sh", "-c", "sh -c $here/run"]),
        ("load", ["sh", "-c", "eval cd $here"]),
        ("check", ["sh", "-c", "sh <<END\ncd $here\nEND"]),
        ("check", ["sh", "run.sh", "-c", "cd $here"]),
        ("client", ["env", "perl", "-e", "open F, '$here/data'"]),
    ],
)
def test_special_path_within_another_text_is_refused(tmp_path, folder, key, command):
    assert "Pass it as an argument of its own" in service(folder, **{key: command}).missing()
    assert not service(tmp_path, **{key: command}).missing()
