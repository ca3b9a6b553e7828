"""The keys ``load`` and ``check``, their processes, and ``*`` in ``reply``."""

import json
import os
import re
import shlex
from contextlib import nullcontext

import pytest
import trio

from telegraft.harness.params.base import DEFAULT_RATE
from telegraft.harness.systems.service.adapter import adapter_for
from telegraft.harness.systems.service.commands import KEPT_BYTES, SHOWN_COLUMNS, Call, Invocation, Output
from telegraft.harness.systems.service.load_client import LoadClient
from telegraft.harness.systems.service.tests.local_service import Ending, http_response, http_table, local_service
from telegraft.harness.systems.system import Site, UnknownOutcome
from telegraft.harness.systems.tests.scripted_system import params_for
from telegraft.harness.workloads.adapter_error import AdapterError
from telegraft.impl.runtime.config import ConfigError

BOTH = 'load = "true"\ncheck = "true"\n'


def adapter(folder, text):
    (folder / "app.toml").write_text(f'command = "true"\nport = 80\n{text}')
    return adapter_for(folder / "app.toml")


def output(*chunks):
    result = Output()
    for chunk in chunks:
        result.add(chunk)
    return result


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('load = "true"', "line 3: `load` needs a `check`"),
        ('load = "true"\n[environment]\ncheck = "true"', "`load` needs a `check` before the first table"),
        ('check = "true"', "or a `load`"),
        ('client = "cat"\ncheck = ""', "`check` is empty"),
        ('client = "cat"\ncheck_always = true', "needs a `check`"),
        (f"{BOTH}has_leader = true", "needs leader"),
        (f'{BOTH}[tier.db]\ncommand = "true"\ncheck_always = true', "must come before"),
    ],
)
def test_incomplete_file_is_refused(tmp_path, text, error):
    with pytest.raises(ConfigError, match=error):
        adapter(tmp_path, text)


def test_model_beside_load_gets_a_warning(tmp_path):
    (only,) = adapter(tmp_path, f'{BOTH}model = "set"').warnings
    assert "replaces the workload" in only
    assert not adapter(tmp_path, BOTH).warnings


@pytest.mark.parametrize(
    ("command", "is_broken"), [("sh a.sh", True), ("sh $here/a.sh", True), ("./a.py", True), ("python a.py", False)]
)
@pytest.mark.parametrize("ending", [b"\n", b"\r\n"])
def test_script_with_crlf_is_refused(tmp_path, command, is_broken, ending):
    for name in ("a.sh", "a.py"):
        (tmp_path / name).write_bytes(b"#!/bin/program" + ending)
    for text in (f'load = "{command}"\ncheck = "true"', f'{BOTH}[tier.db]\ncommand = "{command}"'):
        is_refused = is_broken and ending == b"\r\n"
        with pytest.raises(ConfigError, match="CRLF") if is_refused else nullcontext():
            adapter(tmp_path, text)


def with_command(folder, key, command):
    commands = {"load": "true", "check": "true", key: command}
    return adapter(folder, "\n".join(f"{name} = {json.dumps(value)}" for name, value in commands.items()))


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("sh a.sh&&./b.sh", "`&&` as plain text. Use sh -c '...'"),
        ("sh a.sh || exit 1", "`||`"),
        ("sh a.sh;b", "`;` as plain text. Use sh -c 'first && second'"),
        ("psql -At|sort", "Use bash -o pipefail -c 'first | second'"),
        ("curl http://$HOST/?a=1&b=2", "`&`"),
        ("sort<rows", "`<`"),
        ("sort 'rows'>log", "`>`"),
        ("grep -s bad $NODE_DIR/*.log", "`*`"),
        ("test -z $(cat rows)", "`(`"),
        ("test -z `cat rows`", "```"),
        ("sh a.sh --all\n  cat rows", "second line"),
        ("sh a.sh \\\\\ncat rows", "end the line with \\"),
        ("sh -c 'true\ntrue'\r\nsh b.sh", "second line"),
        ("sh a.sh # orders", "`#`"),
        ("grep -rs bad ~/data $DATA", "`~/data`, `$DATA`"),
        (["sh", "a.sh", "&&", "sh", "b.sh"], "`&&`"),
    ],
)
def test_shell_syntax_without_a_shell_is_refused(tmp_path, command, message):
    for key, line in (("load", 3), ("check", 4)):
        with pytest.raises(ConfigError, match=f"line {line}: no shell runs `{key}`.*{re.escape(message)}"):
            with_command(tmp_path, key, command)


@pytest.mark.parametrize(
    "command",
    [
        "sh -c 'sh a.sh && sh b.sh\nsh b.sh'",
        'sh a.sh \'&&\' sh \\; \\* "a\\"|b"',
        "\n  sh a.sh \\\n  --all\n",
        "curl 'http://$HOST/?a=1&b=2' http://$HOST:$PORT/?a=[1]",
        'sqlite3 $NODE_DIR/app.db "SELECT count(*)\nFROM a WHERE b < 0;"',
        ["sqlite3", "app.db", "SELECT *\nFROM a;", "*"],
        ["find", ".", "-exec", "cat", "{}", ";"],
    ],
)
def test_quoted_syntax_is_an_argument(tmp_path, command):
    words = with_command(tmp_path, "check", command).description.check
    assert words == (command if isinstance(command, list) else shlex.split(command.replace("\\\n", "")))


@pytest.mark.parametrize(
    "text", ["\x1b]0;title\x07\x1b[2J", "Traceback (most recent call last):\n  File\nKeyError: \x1b[2J" + "x" * 9999]
)
def test_output_never_controls_the_terminal(text):
    written = output(text.encode())
    for line in (written.ending(), *written.first_lines(), *written.last_lines()):
        assert line.isprintable()
        assert len(line) < 2 * SHOWN_COLUMNS


@pytest.mark.long
async def test_failed_load_names_what_it_ended_with(tmp_path):
    client = LoadClient("node1", lambda _: Invocation(["sh", "-c", "echo 404 >&2; exit 22"], tmp_path, os.environ))
    with pytest.raises(UnknownOutcome, match=r"^exit status 22: 404$"):
        await client.ask("load", None, 1)


@pytest.mark.long
async def test_script_keeps_its_own_variables(tmp_path):
    system = adapter(tmp_path, """load = "true"\ncheck = "sh -c 'id=7; echo $id $nodes; printenv PORT'" """)()
    call = Call()
    await system.run_check(call, Site(1, tmp_path, {}, {}, {}))
    assert call.stdout.first_lines() == ["7 0", "80"]


def test_output_is_bounded_but_compared_whole_and_in_any_order():
    rows = b"row\n" * KEPT_BYTES
    long = output(rows, b"a\nb", b"c\n", rows)
    assert len(long.head) == len(long.tail) == KEPT_BYTES
    assert long.digest == output(b"bc\n", rows, rows, b"a\n").digest
    assert long.digest != output(rows, b"a\nbd\n", rows).digest
    assert not output(b" \n")
    assert output(b"\n ", b"\n\t").line_count == 3
    assert output(b"\n" * 2 * KEPT_BYTES, b"x")


@pytest.mark.long
@pytest.mark.parametrize(("rest", "status"), [("exit 0", 0), ("exit 3", 3), ("sleep 600", None), ("yes >&2", None)])
async def test_daemon_ends_with_its_command(tmp_path, rest, status):
    call = Call()
    script = f"(setsid sleep 600 & echo $!); {rest}"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(call.run, Invocation(["sh", "-c", script], tmp_path, os.environ))
        if status is None:
            while not call.stdout:
                await trio.sleep(0.005)
            nursery.cancel_scope.cancel()
    assert call.status == status
    assert not await trio.Path(f"/proc/{int(call.stdout.head)}").exists()
    assert "telegraft" not in call.stderr.ending()
    assert status is None or not call.stderr.has_own_text


@pytest.mark.long
async def test_missing_program_is_a_mistake(tmp_path):
    with pytest.raises(AdapterError, match="cannot be started"):
        await Call().run(Invocation(["./absent"], tmp_path, {}))


@pytest.mark.parametrize(
    ("path", "body", "reply"),
    [
        ("data.*.n", {"data": [{"n": 1}, {"n": "2"}, {"n": 1}]}, [1, 2, 1]),
        ("data.*.n", {"data": None}, []),
        ("*.items.*.n", [{"items": [{"n": 1}]}, {"items": []}, {"items": [{"n": 2}]}], [1, 2]),
        ("*", {"*": [1]}, [1]),
        ("*.n", [{"n": 1}, {}], Ending.FAILED),
        ("*.n", {}, Ending.FAILED),
        ("data.*", {"data": "12"}, Ending.FAILED),
    ],
)
async def test_star_selects_a_field_of_each_record(tmp_path, path, body, reply):
    async with local_service(tmp_path, "set", http_table("read", reply=path)) as service:
        await service.expect("read", http_response(200, json.dumps(body)), reply)


@pytest.mark.long
@pytest.mark.parametrize(
    ("model", "given", "is_paced"),
    [("eventual-set", {}, True), ("eventual-set", {"rate_per_client": DEFAULT_RATE}, False), ("set", {}, False)],
)
def test_adds_are_paced_only_for_workers_and_without_a_rate(tmp_path, model, given, is_paced):
    adapter(tmp_path, f'model = "{model}"\nclient = "cat"\n[tier.worker]\ncommand = "true"')
    assert params_for(tmp_path / "app.toml", faults=(), **given).paces_adds == is_paced
