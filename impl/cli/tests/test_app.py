"""The ``telegraft`` command itself."""

import importlib.metadata
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import typer
from typer.testing import CliRunner

from telegraft.impl import __main__ as entry
from telegraft.impl.chat.out_of_process import server
from telegraft.impl.cli import app as cli
from telegraft.impl.cli.app import app
from telegraft.impl.cli.cluster import members
from telegraft.impl.cli.tests.entry_point import fresh_main
from telegraft.impl.client.tests.threaded import threaded_nodes
from telegraft.impl.runtime.processes import shutdown


def test_the_version_is_that_of_the_installed_package():
    done = CliRunner().invoke(app, ["--version"])
    assert (done.exit_code, done.output) == (0, f"telegraft {importlib.metadata.version('telegraft')}\n")


def test_the_list_of_commands_reports_what_the_packages_register():
    registered = {}
    for entry_point in importlib.metadata.entry_points(group=cli.COMMANDS_GROUP):
        own = typer.Typer()
        own.callback()(lambda: None)  # so that a single command is a sub-command, too
        entry_point.load()(own)
        registered[entry_point.value] = typer.main.get_command(own).commands
    listed = {value: {name: one.help.splitlines()[0] for name, one in own.items()} for value, own in registered.items()}
    assert listed == cli.LISTED


@pytest.fixture
def strange(monkeypatch):
    """A package that the project does not know is installed beside its own. Returns the applications given to it."""
    asked = []

    def register(app):
        asked.append(app)
        app.command("odd", help="An odd command.")(lambda: print("as registered"))

    monkeypatch.setitem(sys.modules, "strange", SimpleNamespace(register=register))
    ours = importlib.metadata.entry_points(group=cli.COMMANDS_GROUP)
    found = [*ours, importlib.metadata.EntryPoint("strange", "strange:register", cli.COMMANDS_GROUP)]
    monkeypatch.setattr(cli, "importlib", SimpleNamespace(metadata=SimpleNamespace(entry_points=lambda group: found)))
    app = typer.Typer()
    app.callback()(lambda: None)
    monkeypatch.setattr(cli, "app", app)
    return asked


@pytest.mark.parametrize("command", ["odd", "strange"])
def test_a_command_of_an_unknown_package_is_found(strange, command):
    assert "as registered" in CliRunner().invoke(cli.build(command), ["odd"]).output
    shown = CliRunner().invoke(cli.build(""), ["--help"]).output
    assert "An odd command." in shown
    assert "Run a chat workload on a local cluster" in shown


def test_an_unknown_package_is_not_imported_for_a_command_that_is_known(strange):
    cli.build("check")
    assert strange == []


class Interrupted:
    """A module during whose import Ctrl-C is pressed."""

    def __getattr__(self, name):
        raise KeyboardInterrupt


def test_ctrl_c_while_the_command_is_imported_ends_it_without_a_traceback(monkeypatch):
    monkeypatch.setitem(sys.modules, "telegraft.impl.cli.app", Interrupted())
    monkeypatch.delattr("telegraft.impl.cli.app")
    main = fresh_main()
    with pytest.raises(SystemExit) as ended:
        main()
    assert ended.value.code == entry.EXIT_INTERRUPTED == 130


def test_ctrl_c_inside_a_nursery_ends_a_command_without_a_traceback(monkeypatch):
    async def look(group):
        async with trio.open_nursery():
            raise KeyboardInterrupt

    monkeypatch.setattr(members.ClusterAdmin, "look", look)
    monkeypatch.setattr(sys, "argv", ["telegraft", "member", "list"])
    with pytest.raises(SystemExit) as ended:
        cli.main()
    assert ended.value.code == 130


IMPORTED = """
import sys
from telegraft.impl import __main__
try:
    __main__.main()
finally:
    print(*sys.modules)
"""


def imported(*words):
    """The modules that a command has imported when it ends."""
    done = subprocess.run(
        [sys.executable, "-P", "-c", IMPORTED, *words], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=False
    )
    return set(done.stdout.decode().splitlines()[-1].split())


@pytest.mark.long
def test_help_imports_no_heavy_module():
    modules = imported("--help")
    assert "typer" in modules
    heavy = {"rich", "trio", "pydantic", "msgspec", "structlog", "sqlite3", "linearizability"}
    assert modules & {*heavy, "telegraft.harness", "telegraft.spec"} == set()


NOT_FOR_BLOCKING_CLIENTS = {
    *("trio", "anyio", "asyncio", "httpcore2", "structlog", "rich", "sqlite3", "linearizability"),
    *("telegraft.impl.raft.core", "telegraft.impl.runtime.event_loop", "telegraft.impl.chat.markdown"),
    *("telegraft.harness", "telegraft.spec"),
}


@pytest.mark.long
def test_send_and_download_import_no_event_loop_and_no_part_of_a_node(tmp_path):
    (tmp_path / "a").write_text("tea")
    with threaded_nodes() as nodes:
        where = [str(nodes.chat), "--cluster", *nodes.urls, "--user", "ann"]
        assert imported("send", *where, "hi") & {*NOT_FOR_BLOCKING_CLIENTS, "telegraft.impl.chat.text"} == set()
        assert nodes.texts() == ["hi"]

        assert imported("send", *where, "--file", tmp_path / "a") & NOT_FOR_BLOCKING_CLIENTS == set()
        (tmp_path / "a").unlink()
        assert imported("download", *where, "--dir", tmp_path) & NOT_FOR_BLOCKING_CLIENTS == set()
        assert (tmp_path / "a").read_text() == "tea"


@pytest.mark.long
def test_async_client_imports_its_libraries_before_its_first_call():
    program = "import sys, telegraft; telegraft.Client(['http://127.0.0.1:8101']); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-P", "-c", program], text=True).split()
    assert {"anyio", "httpcore2"} <= set(modules)


@pytest.mark.parametrize("name", sorted(cli.OWN_COMMANDS))
def test_own_command_is_built_without_the_others(monkeypatch, capsys, name):
    built = []

    def get_command(application, usual=typer.main.get_command):
        built.append(usual(application))
        return built[-1]

    monkeypatch.setattr(typer.main, "get_command", get_command)
    monkeypatch.setattr(sys, "argv", ["telegraft", name, "--help"])
    with pytest.raises(SystemExit) as ended:
        cli.main()
    assert (ended.value.code, [list(root.commands) for root in built]) == (0, [[name]])
    assert f" {name} [OPTIONS]" in capsys.readouterr().out


def test_the_list_of_commands_shows_the_first_sentence_about_each_in_full():
    shown = " ".join(CliRunner().invoke(cli.app, ["--help"], env={"COLUMNS": "80"}).output.split())
    assert "Create the data directory of an initial member of a new cluster from a backup." in shown


@pytest.mark.long
def test_node_start_imports_no_module_of_other_commands(tmp_path):
    modules = imported("node", "--config", str(tmp_path / "absent.toml"))
    assert "telegraft.impl.cli.node.node_process" in modules
    heavy = {
        "typer",
        "httpx2",
        "hypercorn",
        "cryptography",
        "psutil",
        "starlette",
        "anyio",
        "prometheus_client",
        "pydantic_settings",
        "linearizability",
    }
    assert modules & {*heavy, "telegraft.harness", "telegraft.spec", "telegraft.model_checks"} == set()


@pytest.mark.long
@pytest.mark.parametrize(
    ("words", "asked"),
    [
        ([], {"end_with_parent": False, "parent_id": None}),
        (["--end-with-parent", "--parent-id", "7"], {"end_with_parent": True, "parent_id": 7}),
        (["--parent-id", "7", "--end-with-parent"], {"end_with_parent": True, "parent_id": 7}),
        (["--end-with-parent"], {"end_with_parent": True, "parent_id": None}),
    ],
)
@pytest.mark.parametrize("main", [entry.main, cli.main])
def test_a_node_is_the_same_however_its_options_are_read(monkeypatch, main, words, asked):
    runs = []

    def run_node(config, *, end_with_parent=False, parent_id=None, bootstrap=False):
        assert not bootstrap
        runs.append((config, {"end_with_parent": end_with_parent, "parent_id": parent_id}))
        return 5

    monkeypatch.setattr("telegraft.impl.__main__.run_node", run_node)
    monkeypatch.setattr(cli, "run_node", run_node)
    monkeypatch.setattr(sys, "argv", ["telegraft", "node", "--config", "node.toml", *words])
    with pytest.raises(SystemExit) as ended:
        main()
    assert (ended.value.code, runs) == (5, [("node.toml", asked)])


@pytest.mark.long
@pytest.mark.parametrize(("words", "parents"), [([], []), (["--parent-id", "7"], [7])])
@pytest.mark.parametrize("main", [entry.main, cli.main])
def test_a_state_machine_is_the_same_however_its_options_are_read(monkeypatch, main, words, parents):
    served, asked = [], []
    monkeypatch.setattr(server, "main", lambda data_dir: served.append(data_dir) or 5)
    monkeypatch.setattr(shutdown, "end_with_parent", asked.append)
    monkeypatch.setattr(sys, "argv", ["telegraft", "statemachine", "--data-dir", "node-1", *words])
    with pytest.raises(SystemExit) as ended:
        main()
    assert (ended.value.code, served, asked) == (5, [Path("node-1")], parents)


def test_a_mistake_in_the_options_of_a_node_is_explained(monkeypatch, capsys):
    words = ["telegraft", "node", "--config", "node.toml", "--end-with-parent", "--parent-id", "0"]
    monkeypatch.setattr(sys, "argv", words)
    with pytest.raises(SystemExit) as ended:
        entry.main()
    assert ended.value.code == 2
    assert "--parent-id" in capsys.readouterr().err
