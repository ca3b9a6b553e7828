"""The keys ``load`` and ``check``, their processes, and ``*`` in ``reply``."""

import json
import os
import re
import shlex

import pytest
import trio

from harness.chat.params import ChatParams
from harness.run.adapter_error import AdapterError
from harness.run.params import DEFAULT_RATE
from harness.systems.params import params_for
from harness.systems.service.adapter import adapter_for
from harness.systems.service.commands import KEPT_BYTES, Call, Invocation, Output
from harness.systems.service.load_client import LoadClient
from harness.systems.service.tests.local_service import Ending, http_response, http_table, local_service
from harness.systems.system import Site, UnknownOutcome
from impl.runtime.config import ConfigError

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
        ('load = "true"\n[environment]\ncheck = "true"', "line 5: `check` must come before"),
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


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        (f'{BOTH}model = "set"', "replaces the workload"),
        (f"{BOTH}[environment]\ncheck_always = true", "belongs to [environment]"),
        ('load = "curl http://$HOST:$PORT/$UNIQUE"\ncheck = "a > b"', "no shell runs `check`"),
    ],
)
def test_probable_mistake_gets_one_warning(tmp_path, text, warning):
    (only,) = adapter(tmp_path, text).warnings
    assert warning in only


@pytest.mark.parametrize(
    ("command", "is_broken"), [("sh a.sh", True), ("sh $here/a.sh", True), ("./a.py", True), ("python a.py", False)]
)
@pytest.mark.parametrize("ending", [b"\n", b"\r\n"])
def test_script_with_crlf_gets_a_warning(tmp_path, command, is_broken, ending):
    for name in ("a.sh", "a.py"):
        (tmp_path / name).write_bytes(b"#!/bin/program" + ending)
    for text in (f'load = "{command}"\ncheck = "true"', f'{BOTH}[tier.db]\ncommand = "{command}"'):
        warnings = adapter(tmp_path, text).warnings
        assert any("CRLF" in warning for warning in warnings) == (is_broken and ending == b"\r\n")


FILES = {
    "a.sh": 'psql -c "$1"',
    "b.sh": "true",
    "none.sh": "#!/bin/sh\n# $1 is unused\npsql -At | awk '{print $1}'",
    "with-env.sh": 'export A=1\nexec "$@"',
    "check.py": "#!/bin/python",
    "rows.sql": "SELECT",
}


def with_scripts(folder, key, command):
    for name, content in FILES.items():
        (folder / name).write_text(content)
        (folder / name).chmod(0o755)
    commands = {"load": "true", "check": "true", key: command}
    return adapter(folder, "\n".join(f"{name} = {json.dumps(value)}" for name, value in commands.items()))


@pytest.mark.parametrize(
    ("command", "second"),
    [
        ("sh a.sh && sh b.sh", "sh"),
        ("sh a.sh &&\n  mytool", "mytool"),
        ("sh a.sh&&./b.sh", "./b.sh"),
        ("sh a.sh || exit 1", "exit"),
        ("sh a.sh; sh b.sh", "sh"),
        ("psql -At | grep x", "grep"),
        ("sh a.sh & wait", "wait"),
        ("sh a.sh\nsh b.sh", "sh"),
        ("sh a.sh\r\n\r\n# orders\r\nsh b.sh", "sh"),
        ("sh a.sh\n    python3 check.py", "python3"),
        ("  ./a.sh\n  ./b.sh\n", "./b.sh"),
        ("./a.sh --all\n  $here/b.sh", "$here/b.sh"),
        ("sh a.sh\n./b.sh", "./b.sh"),
        ("true\nsh b.sh", "sh"),
        ("pytest -q\npsql -Atf rows.sql", "psql"),
        ("mytool users\nmytool orders", "mytool"),
        ("env A=1 python check.py\npytest", "pytest"),
        ("uv run check.py\ncurl -f $HOST", "curl"),
        ("sh a.sh\ncmp one other", "cmp"),
        ("sh a.sh\nPGPASSWORD=x PGUSER=ann psql -At", "PGPASSWORD=x"),
        ("sh a.sh\n  /usr/bin/python3 check.py", "/usr/bin/python3"),
        ("sh a.sh\n  docker exec db psql", "docker"),
        ("sh a.sh\nexport A=1", "export"),
        ("sudo -E psql -f a\npsql -f b", "psql"),
        ("uv run pytest\npsql -At", "psql"),
        ("sh a.sh # orders\nsh b.sh", "sh"),
        ("true\ngit-receive-pack", "git-receive-pack"),
        ("sh -c 'true\ntrue'\nsh b.sh", "sh"),
        ("sh none.sh\nFOO=1 sh rows.sh", "FOO=1"),
        ("sh none.sh\n./noexec.sh", "./noexec.sh"),
        ("sh none.sh\nb.sh", "b.sh"),
        ("sh none.sh\n  diff a b", "diff"),
        ("sh none.sh\n! grep x log", "!"),
        ("sh none.sh\n(cd x; make)", "(cd"),
        ("./none.sh\nexit 1", "exit"),
        ("timeout 5 bash -e $here/none.sh\nnot-installed", "not-installed"),
        ("sh none.sh --all\nsqlite3 app.db", "sqlite3"),
        ("sh a.sh --all\nsh b.sh", "sh"),
        ("mytool --all\npython check.py", "python"),
        ("sh a.sh\n! grep x log", "!"),
        ("sh a.sh &&A=1 mytool", "A=1"),
        ("sh a.sh&&A=1 mytool", "A=1"),
        ("sh with-env.sh sh none.sh\nmytool", "mytool"),
        ("sh with-env.sh psql -At\n  sqlite3 app.db", "sqlite3"),
        ("sh with-env.sh mytool\nsh with-env.sh other", "sh"),
        ("pytest\ngrep x log", "grep"),
    ],
)
def test_second_command_is_refused(tmp_path, command, second):
    for key, line in (("load", 3), ("check", 4)):
        with pytest.raises(ConfigError, match=f"line {line}: .*`{key}`.*`{re.escape(second)}`, would never run"):
            with_scripts(tmp_path, key, command)


@pytest.mark.parametrize(
    "command",
    [
        ["sh", "a.sh", "&&", "sh", "b.sh"],
        "sh -c 'sh a.sh && sh b.sh\nsh b.sh'",
        "sh a.sh '&&' sh \\; sh",
        "sh a.sh \\\nsh b.sh",
        "curl http://$HOST/?a=1&id=2;sort&&x",
        "jq .[]|sort data.json",
        "psql -F | shop 2>&1",
        "find . -exec cat {} ; -print",
        "psql -h db\n-Atf\n./rows.sql",
        "psql -At\n./rows.sql",
        "psql -U ann\ntest\n-Atf rows.sql",
        "mysql -u root\nmysql",
        "python -S\n$here/check.py",
        "python -m\npytest -q",
        "sh\n./a.sh",
        "sh a.sh\nusers",
        "sh a.sh\n  ./b.sh",
        "go\ntest ./...",
        "env A=1\ntimeout 5\nsh a.sh",
        "uv run\npytest -q",
        "docker exec db\npsql -At",
        "docker exec mysql\n  mysql -e 'SELECT 1'",
        "sudo -u mysql\nmysql -e 'SELECT 1'",
        "conda run -n test --live-stream\npython check.py",
        "uv run --with pytest\n  pytest -q",
        "python -X dev -m\n  pytest -q",
        "./a.sh db:5432 --\n  psql -At",
        "pnpm exec\n  tsx check.ts",
        "python manage.py\n  export --all",
        "make check\n  TOOL=psql VERBOSE=1",
        "mytool --interpreter\n  /usr/bin/python3 --all",
        "sh a.sh # orders && users; cat food too",
        "sqlite3 app.db\n'SELECT 1'",
        "sh with-env.sh\n  sqlite3 $NODE_DIR/app.db 'select 1 where 0'",
        "env A=1 ./with-env.sh\npsql -At",
        "sh with-env.sh\nsh b.sh",
        "sh none.sh\n  --table\n  users\n  $HOST\n  'a b'\n  5",
        "git\ngrep -n x",
        "python check.py --driver\nsqlite3 app.db",
        "curl -sSf http://$HOST/?a=1&cat",
    ],
)
def test_one_command_may_be_wrapped_or_have_operators_as_data(tmp_path, command):
    words = with_scripts(tmp_path, "check", command).description.check
    assert words == (command if isinstance(command, list) else shlex.split(command.replace("\\\n", "")))


@pytest.mark.parametrize(
    "code", ["echo ${1:-a}", 'psql "$@"', "for table; do :; done", ". ./lib.sh", "psql <<END\nSELECT '$1'\nEND"]
)
def test_script_that_may_read_its_arguments_gets_the_next_line(tmp_path, code):
    (tmp_path / "own.sh").write_text(code)
    assert with_scripts(tmp_path, "check", "sh own.sh\norders").description.check == ["sh", "own.sh", "orders"]


@pytest.mark.parametrize(
    ("between", "advice"),
    [("|", "bash -o pipefail -c 'first | second'"), ("||", "'first || second'"), ("\n", "'first && second'")],
)
def test_advice_fits_the_operator(tmp_path, between, advice):
    with pytest.raises(ConfigError, match=re.escape(advice)):
        with_scripts(tmp_path, "check", f"sh a.sh {between} grep x")


async def test_failed_load_names_what_it_ended_with(tmp_path):
    client = LoadClient("node1", lambda _: Invocation(["sh", "-c", "echo 404 >&2; exit 22"], tmp_path, os.environ))
    with pytest.raises(UnknownOutcome, match=r"^exit status 22: 404$"):
        await client.ask("load", None, 1)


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


@pytest.mark.parametrize(
    ("model", "given", "is_paced"),
    [("eventual-set", {}, True), ("eventual-set", {"rate_per_client": DEFAULT_RATE}, False), ("set", {}, False)],
)
def test_adds_are_paced_only_for_workers_and_without_a_rate(tmp_path, model, given, is_paced):
    adapter(tmp_path, f'model = "{model}"\nclient = "cat"\n[tier.worker]\ncommand = "true"')
    assert params_for(ChatParams(seed=1, faults=(), **given), str(tmp_path / "app.toml"), "", []).paces_adds == is_paced
