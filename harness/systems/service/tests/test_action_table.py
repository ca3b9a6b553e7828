"""The tables ``[action.NAME]`` become faults of the file's adapter, and each mistake in them names its line."""

from types import SimpleNamespace

import pytest

from telegraft.harness.systems.registry import SystemUnusable
from telegraft.harness.systems.service.action_table import with_nounset
from telegraft.harness.systems.service.adapter import adapter_for
from telegraft.harness.systems.system import NotDone, Site
from telegraft.harness.systems.tests.scripted_system import params_for
from telegraft.impl.runtime.config import ConfigError

TOP = 'command = "true"\nport = 80\nclient = "true"\n'


def file_with(tmp_path, tables, name="store.toml"):
    (tmp_path / name).write_text(TOP + tables)
    return tmp_path / name


@pytest.mark.parametrize(
    ("tables", "line", "message"),
    [
        ('[action.a]\nrun = "true | cat"', 5, "no shell runs `run`"),
        ('[action.a]\nwhile_down = "rm $NODE_DIR/*"', 5, "would get `\\*` as plain text"),
        ('[action.a]\nrun = "echo $UNIQUE"', 5, "would get `\\$UNIQUE` as plain text"),
        ('[action.a]\nwhile_down = "ls $NODEDIR/data"', 5, "would get `\\$NODEDIR/data` as plain text"),
        ('[action.a]\nrun = "sh crlf.sh"', 5, "Windows line endings"),
        ('[action.a]\nrun = ""', 5, "`run` is empty"),
        ('[action.a]\nwhile-down = "true"', 5, "did you mean `while_down`"),
        ('[action.a]\nrun = "true"\npatience_s = 3', 6, "must come before \\[action.a\\]"),
        ("[action.a]", 4, "a `run`, a `while_down` or both"),
        ('[action]\nrun = "true"', 5, "as in \\[action.compact\\]"),
        ('run = "true"', 4, "belongs in a table"),
        ('[action.kill]\nrun = "true"', 4, "is a built-in fault family"),
        ('[action.all]\nrun = "true"', 4, "is reserved"),
        ('[action.new_disk]\nrun = "true"', 4, "cannot be the name of an action"),
    ],
)
def test_a_mistake_names_its_line(tables, line, message, tmp_path):
    (tmp_path / "crlf.sh").write_bytes(b"true\r\n")
    with pytest.raises(ConfigError, match=f"line {line}: .*{message}"):
        adapter_for(file_with(tmp_path, tables))


def test_a_missing_program_names_its_line(tmp_path):
    service = adapter_for(file_with(tmp_path, '[action.a]\nrun = "no-such-program"'))()
    assert service.missing().endswith("line 5: `run`: no-such-program is not on PATH")


@pytest.mark.long
@pytest.mark.parametrize("shell", ["sh -c", "/bin/bash --norc -o pipefail -ec", "timeout 9 env A=1 bash -Eec"])
async def test_a_script_fails_on_an_unset_variable_and_may_have_any_of_its_own(shell, tmp_path):
    script = "for node_id in 1; do echo $node_id ${OPTIONAL:-}; done; echo $NODEDIR/data"
    service = adapter_for(file_with(tmp_path, f"[action.a]\nrun = \"{shell} '{script}'\""))()
    with pytest.raises(NotDone, match="NODEDIR"):
        await getattr(service, service.faults[0].run)(Site(1, tmp_path, {}, {}))


@pytest.mark.parametrize("command", ["sh ctl.sh -compact", "bash -e ctl.sh -c conf", "python -c pass"])
def test_the_arguments_of_a_script_or_another_program_stay_as_they_are(command):
    assert with_nounset(command.split()) == command.split()


@pytest.mark.long
def test_actions_are_default_faults_that_a_replay_needs(tmp_path):
    file = file_with(tmp_path, '[action.a]\nrun = "true"\n[action.b]\nwhile_down = "true"')
    params = params_for(file, adapter_faults=["all"])
    assert params.default_faults[-2:] == params.faults[-2:] == params.actions == ("a", "b")

    moved = file_with(tmp_path, '[action.a]\nrun = "false"\n[action.b]\nwhile_down = "true"', "moved.toml")
    assert params.with_local_code(str(moved), SimpleNamespace()).actions == ("a", "b")
    with pytest.raises(SystemUnusable, match="action b is gone"):
        params.with_local_code(str(file_with(tmp_path, '[action.a]\nrun = "true"', "other.toml")), SimpleNamespace())


@pytest.mark.long
async def test_a_command_gets_the_variables_of_check_and_fails_with_its_output(tmp_path):
    service = adapter_for(file_with(tmp_path, "[action.a]\nrun = \"sh -c 'echo $NODE_NAME $PORT; exit 3'\""))()
    site = Site(1, tmp_path, {}, {}, host_name="node1")
    with pytest.raises(NotDone, match="exited with status 3: node1 80"):
        await getattr(service, service.faults[0].run)(site)
