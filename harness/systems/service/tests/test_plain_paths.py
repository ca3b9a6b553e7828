"""Real shells run the commands of a file whose folder has a name that needs quoting."""

import json
import stat
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from telegraft.harness.cluster.machines import private_network
from telegraft.harness.crash_images.reproduction.cluster_script import ClusterLaunch, Member
from telegraft.harness.crash_images.reproduction.node_script import SCRIPT, Launch
from telegraft.harness.run.run_setup import params_of_system
from telegraft.harness.run.tests.conclusion import idle_run
from telegraft.harness.systems.service.adapter import adapter_for, scratch_patterns
from telegraft.harness.systems.service.commands import Call
from telegraft.harness.systems.service.description import HEALTHY
from telegraft.harness.systems.service.plain_paths import SPECIAL, PlainPaths
from telegraft.harness.systems.service.tests.test_set_up_mistakes import HTTP, STORE
from telegraft.harness.systems.system import Site
from telegraft.harness.systems.tests.forked_commands import FEW_CLIENTS, UNSTRETCHED, run_harness

AWKWARD = 'My  Ann\'s "$(touch x)" `touch x`; *\\ \n#'


@pytest.fixture
def tmp_path():
    """Each entry of the folders above gets a link, and pytest's folder has one for each earlier test."""
    with tempfile.TemporaryDirectory() as name:
        yield Path(name).resolve()


@pytest.fixture
def folder(tmp_path):
    folder = tmp_path / "home dir" / AWKWARD
    (folder / "nodes/1").mkdir(parents=True)
    for place in (folder, folder / "nodes/1"):
        (place / "data").write_text("found\n")
    (folder.parent / "beside").write_text("found\n")
    (tmp_path / "_").write_text("found\n")
    return folder


@pytest.fixture
def service(folder):
    systems = []

    def service(more="", **commands):
        keys = {"command": "true", "port": 80, "load": "true", "check": "true"} | commands
        lines = [f"{key} = {json.dumps(value)}" for key, value in keys.items()]
        (folder / "app.toml").write_text("\n".join([*lines, more]))
        systems.append(adapter_for(folder / "app.toml")())
        return systems[-1]

    yield service
    for system in systems:
        system.plain_paths.close()


@pytest.fixture
def namespaces():
    if obstacle := private_network.describe_obstacle():
        pytest.skip(obstacle)


def site_in(folder):
    sites = {}
    sites[1] = Site(1, folder / "nodes/1", {}, {}, sites)
    return sites[1]


@pytest.mark.long
@pytest.mark.parametrize(
    "script",
    [
        "cat $here/data",
        "cat '$peers'",
        'eval "cd $here" && sh -c "cat ${here}/data"',
        "sh <<END\ncat $here/data\nEND",
        "find $here -maxdepth 1 -name data -exec cat {} +",
        "cd $here/.. && cat beside",
        "cd $here/../.. && cat _",
        "cat $here/../beside",
        "find $NODE_DIR -type f -exec cat {} +",
        'cd $NODE_DIR/../.. && cat "$(printenv NODE_DIR)/../../data"',
    ],
)
async def test_command_sees_the_real_folder(service, folder, script):
    system = service('peer = "$here/data"', check=["sh", "-c", script])
    assert not system.missing()
    call = Call()
    await system.run_check(call, site_in(folder))
    assert (call.stdout.first_lines(), call.stderr.first_lines()) == (["found"], [])


@pytest.mark.long
async def test_removal_reaches_the_folder_of_the_node(service, folder):
    await service(check="rm -rf $NODE_DIR").run_check(Call(), site_in(folder))
    assert list((folder / "nodes").iterdir()) == []


@pytest.mark.long
@pytest.mark.parametrize("parent", ["$here/..", "${NODE_DIR}/../../..", "$here/../../home*"])
async def test_changes_above_the_folder_reach_the_real_one_at_once(service, folder, parent):
    script = f"cd {parent} && rm beside && echo made > made && find . -maxdepth 1 -type f"
    call = Call()
    await service(check=["sh", "-c", script]).run_check(call, site_in(folder))
    assert call.stdout.first_lines() == ["./made"]
    assert {path.name for path in folder.parent.iterdir()} == {"made", folder.name}


@pytest.mark.long
async def test_a_file_that_a_program_creates_above_the_link_is_kept(service, folder):
    system = service(check=["sh", "-c", "cd $here && cd .. && mkdir shared && echo kept > shared/data"])
    await system.run_check(Call(), site_in(folder))
    root = system.plain_paths.root
    system.plain_paths.close()
    assert (folder.parent / "shared/data").read_text() == "kept\n"
    assert not root.exists()


@pytest.mark.long
async def test_a_client_program_starts_when_the_run_has_replaced_its_cluster(namespaces, folder, tmp_path):
    (folder / "client.sh").write_text("""while read request; do echo '{"type": "ok", "value": true}'; done""")
    (folder / "app.toml").write_text('command = "true"\nport = 80\nclient = "sh $here/client.sh"')
    run = idle_run(params_of_system(str(folder / "app.toml"), "", [], {"seed": 1}), tmp_path / "runs")
    (run.state.folder.path / "nodes").mkdir(exist_ok=True)
    system = run.system.adapter

    async def is_healthy():
        with closing(system.plain_paths):
            try:
                return await system._query(site_in(folder), HEALTHY)
            finally:
                system.stop_clients()

    assert await is_healthy()
    run.system.discard(run.state.cluster)
    assert await is_healthy()


def test_a_file_above_the_link_never_replaces_a_real_one(folder, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    paths = PlainPaths()
    made = Path(paths.of(folder)).parent / "log"
    made.write_text("new")
    (folder.parent / "log").write_text("real")
    paths.close()
    assert (made.read_text(), (folder.parent / "log").read_text()) == ("new", "real")


def test_patterns_name_the_real_folder(service, folder):
    (pattern,) = scratch_patterns(service('scratch_files = ["$here/cache"]'), site_in(folder))
    assert pattern.startswith(f"{folder.parent}/My  Ann")


def test_links_are_private_and_end_without_their_targets(folder, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    with closing(PlainPaths()) as paths:
        assert paths.of(folder.parents[1]) == str(folder.parents[1])
        assert paths.root is None
        assert not SPECIAL.search(paths.of(folder))
        root = paths.root
        assert stat.S_IMODE(root.stat().st_mode) == 0o700
    assert not root.exists()
    assert (folder / "data").exists()


@pytest.mark.long
def test_script_of_a_crash_image_restores_the_links(namespaces, folder, tmp_path):
    (tmp_path / "image/data").mkdir(parents=True)
    with closing(PlainPaths()) as paths:
        script = f"cat {paths.of(folder)}/data; cd {paths.of(folder)}/..; cat beside"
        launch = Launch(tmp_path / "nodes/1", [["sh", "-c", script]], plain_paths=paths)
        ClusterLaunch([Member(1, launch, "10.77.0.1", 80, "node1")]).write(tmp_path / "image")
        root = paths.root
    done = subprocess.run(["sh", tmp_path / "image" / SCRIPT], capture_output=True, text=True, check=False, timeout=60)
    assert done.stdout.count("| found") == 2, done
    assert not root.exists()


@pytest.mark.long
def test_run_has_volumes_at_the_real_folder_and_removes_its_links(namespaces, tmp_path, monkeypatch):
    folder = tmp_path / "my shop"
    links = tmp_path / "links"
    for place in (folder / "data", links):
        place.mkdir(parents=True)
    monkeypatch.setenv("TMPDIR", str(links))
    command = json.dumps(["sh", "-c", f'echo "starting in $here"; exec {" ".join(STORE)} $here/data'])
    volumes = json.dumps(["$here/data", str(links)])
    (folder / "store.toml").write_text(f"command = {command}\nport = 8000\nvolumes = {volumes}\n{HTTP}")

    flags = ["--nodes=1", "--faults=none", "--duration=2", *FEW_CLIENTS, "--no-report"]
    record = run_harness([f"--system={folder}/store.toml", f"--out={folder}/runs", *flags], constants=UNSTRETCHED)
    assert record["verdict"] == "valid", record["reason"]
    assert [*links.iterdir(), *(folder / "data").iterdir()] == []
