"""The script that starts a cluster on a crash image."""

import os
import shlex
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from telegraft.harness.crash_images.reproduction.cluster_script import ClusterLaunch, Member, Route
from telegraft.harness.crash_images.reproduction.start_script import SCRIPT, Launch, launch_of, launch_of_cluster
from telegraft.harness.systems.system import Site

PYTHON = [sys.executable, "-P", "-S", "-u", "-c"]

SERVER = """
import socket, sys
listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
datagrams = socket.socket(type=socket.SOCK_DGRAM)
datagrams.bind(listener.getsockname())
with open(open("settings").read(), "a+") as log:
    log.seek(0)
    saved = log.read()
    log.write(" and changed")
print("ready")
while True:
    with listener.accept()[0] as client:
        request = client.recv(9)
        if request == b"udp":
            datagrams.sendto(b"pong", datagrams.recvfrom(9)[1])
        client.sendall(f"{saved} on {socket.gethostname()}".encode())
"""

CLIENT = """
import socket, sys
address = sys.argv[1], int(sys.argv[2])
with socket.create_connection(address) as server, socket.socket(type=socket.SOCK_DGRAM) as datagrams:
    datagrams.connect(address)
    datagrams.send(b"ping")
    server.sendall(b"udp")
    print(datagrams.recv(9).decode(), server.recv(99).decode())
"""


def image_of(tmp_path):
    """Return a folder with the files of two members. They name directories of a run that no longer exists."""
    folder = tmp_path / "it's 1"
    for number in (1, 2):
        data = folder / f"data/{number}"
        data.mkdir(parents=True)
        (data / "log").write_text(f"saved {number}")
        (data / "settings").write_text(f"{tmp_path}/pruned/{number}/log")
    return folder


@contextmanager
def started(folder, members=2):
    """Yield the script's process and its output, once all members are ready."""
    command = ["sh", folder / SCRIPT]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as script:
        try:
            output = ""
            while output.count("| ready") < members:
                line = script.stdout.readline()
                assert line, output
                assert "exited" not in line, output + line
                output += line
            yield script, output
        finally:
            script.terminate()


def ask(output, host, port):
    """Run the client with the command that the script has printed."""
    command = shlex.split(output.partition("To run a client in it: ")[2].partition(" COMMAND")[0])
    return subprocess.check_output([*command, *PYTHON, CLIENT, host, str(port)], text=True, timeout=60)


@pytest.mark.long
def test_members_get_their_addresses_names_and_files_and_end_with_the_script(tmp_path):
    folder = image_of(tmp_path)
    members = [
        Member(n, Launch(tmp_path / f"pruned/{n}", [[*PYTHON, SERVER, f"db{n}", "80"]]), f"10.77.0.{n}", 80, f"db{n}")
        for n in (1, 2)
    ]
    ClusterLaunch(members).write(folder)
    with started(folder) as (script, output):
        assert "node 2: 10.77.0.2:80 (db2)" in output
        assert "node 1 | ready" in output
        assert ask(output, "db2", 80) == "pong saved 2 on db2\n"
        second = subprocess.run(["sh", folder / SCRIPT], capture_output=True, check=False, timeout=60)
        assert b"Stop it first" in second.stderr

        script.send_signal(signal.SIGHUP)
        script.communicate(timeout=60)  # the output ends only when no process has it open
    assert (folder / "data/1/log").read_text() == "saved 1"
    assert not (tmp_path / "pruned").exists()


@pytest.mark.long
def test_advertised_addresses_lead_to_the_members_and_are_not_on_the_host(tmp_path):
    folder = image_of(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as on_host:
        port = on_host.getsockname()[1]
        members = [
            Member(
                n, Launch(tmp_path / f"pruned/{n}", [[*PYTHON, SERVER, f"127.9.0.{n}", "7000"]]), f"127.0.0.{n}", port
            )
            for n in (1, 2)
        ]
        routes = [
            Route(kind, (f"127.0.0.{n}", port), (f"127.9.0.{n}", 7000)) for kind in ("tcp", "udp") for n in (1, 2)
        ]
        ClusterLaunch(members, routes).write(folder)
        with started(folder) as (_, output):
            assert ask(output, "127.0.0.1", port).startswith("pong saved 1")


@pytest.mark.long
def test_single_node_that_listens_at_all_addresses_is_not_on_the_host(tmp_path):
    folder = image_of(tmp_path)
    (folder / "data").rename(tmp_path / "both")
    (tmp_path / "both/1").rename(folder / "data")
    with socket.create_server(("127.0.0.1", 0)) as on_host:  # on the host's network, the node could not listen
        port = on_host.getsockname()[1]
        ports = {"client": port}
        site = Site(1, tmp_path / "pruned/1", ports, ports, {}, advertise_host="10.77.0.1", host_name="node1")
        machine = SimpleNamespace(host_name="node1", variables={}, root=SimpleNamespace(volumes=(), user_ids=None))
        node = SimpleNamespace(commands=lambda: [[*PYTHON, SERVER, "0.0.0.0", str(port)]], machine=machine)
        system = SimpleNamespace(ports=("client",), own_network=True)
        launch_of(system, SimpleNamespace(all_sites={1: site}, nodes={1: node})).write(folder)
        with started(folder, members=1) as (_, output):
            assert ask(output, "node1", port) == "pong saved 1 on node1\n"
            assert ask(output, "localhost", port) == "pong saved 1 on node1\n"
    assert (folder / "data/log").read_text() == "saved 1"


def output_of_single_node(launch, folder):
    ClusterLaunch([Member(1, launch, "10.77.0.1", 80, "node1")]).write(folder)
    done = subprocess.run(["sh", folder / SCRIPT], capture_output=True, text=True, check=False, timeout=60)
    return done.stdout.removeprefix("node 1 | ").removesuffix("*** exited with status 0 ***\n")


@pytest.mark.long
def test_node_has_the_path_of_its_run_although_that_is_gone(tmp_path):
    folder = tmp_path / "jörg/1"
    directory = tmp_path / "jörg/nodes/1"
    (folder / "data").mkdir(parents=True)
    (folder / "data/log").write_text("saved ")
    (folder / "data/current").symlink_to(directory / "log")
    launch = Launch(
        directory, [["sh", "-c", f'cat {directory}/current; printf %s "$X$(pwd -P)"']], variables={"X": "$x"}
    )
    assert output_of_single_node(launch, folder) == f"saved $x{directory}"
    assert not directory.exists()


@pytest.mark.long
def test_files_and_volumes_need_no_path_on_the_host_and_leave_none(tmp_path):
    folder = tmp_path / "1"
    volume = Path("/volume-of-a-test")
    (folder / f"data{volume}").mkdir(parents=True)
    (folder / f"data{volume}/log").write_text("saved ")
    settings = tmp_path / "etc"
    settings.mkdir()
    (settings / ".other").write_text("other ")
    (settings / "link").symlink_to(".other")
    (settings / "old").write_text("of the host")
    files = {settings / "new": "new ", settings / "a b/deep": "deep ", settings / "old": "covered"}

    command = ["cat", f"{volume}/log", f"{settings}/link", *map(str, files)]
    launch = Launch(tmp_path / "node", [command], volumes=[volume], files=files)
    assert output_of_single_node(launch, folder) == "saved other new deep covered"
    assert sorted(os.listdir(settings)) == [".other", "link", "old"]
    assert (settings / "old").read_text() == "of the host"
    assert not volume.exists()


@pytest.mark.long
@pytest.mark.parametrize("arguments", [["cluster"], ["member", "1"], ["client", "true"]])
def test_inner_stages_do_not_run_without_their_namespaces(tmp_path, arguments):
    folder = image_of(tmp_path)
    ClusterLaunch([Member(1, Launch(tmp_path, [["true"]]), "127.0.0.1", 80)]).write(folder)
    tools = stubs(tmp_path, ["ip", "mount", "nsenter", "unshare"])
    done = subprocess.run(["sh", folder / SCRIPT, *arguments], env=tools, capture_output=True, check=False, timeout=60)
    assert done.stderr.startswith((b"Usage: ", b"Start the image first"))
    assert not (tmp_path / "calls").exists()


def stubs(tmp_path, names):
    """Return an environment in which these programs only add their arguments to the file ``calls``."""
    (tmp_path / "bin").mkdir()
    for name in names:
        (tmp_path / "bin" / name).write_text(f'#!/bin/sh\necho "$*" >> {tmp_path}/calls\n')
        (tmp_path / "bin" / name).chmod(0o755)
    return {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}"}


@pytest.mark.long
def test_containers_get_a_network_that_is_removed_with_them(tmp_path):
    folder = image_of(tmp_path)
    members = []
    for n in (1, 2):
        launch = Launch(tmp_path / "gone", [["serve", "$x"]], volumes=[Path("/v")], container_image=Path("db.tar"))
        launch.files = {Path("/etc/db"): f"id={n}"}
        launch.file_prefix = f"node{n}-file"
        members.append(Member(n, launch, f"10.77.0.{n}", 80, f"db{n}"))
    ClusterLaunch(members).write(folder)

    environment = stubs(tmp_path, ["docker"]) | {"IMAGE": "db:1"}
    done = subprocess.run(["sh", folder / SCRIPT], env=environment, capture_output=True, check=False, timeout=60)
    assert b"node 2 | *** exited with status 0" in done.stdout
    create, _, _, remove, remove_network = calls = (tmp_path / "calls").read_text().splitlines()
    assert create.startswith("network create --internal --subnet 10.77.0.0/24")
    assert remove.startswith("rm --force")
    assert remove_network == f"network rm {create.split()[-1]}"

    (second,) = [call for call in calls if "--ip 10.77.0.2 --hostname db2 --add-host db1:10.77.0.1" in call]
    assert f"--volume {folder}-copy/2/v:/v --volume {folder}/node2-file-1:/etc/db" in second
    assert second.endswith("--entrypoint serve db:1 $x")
    assert (folder / "node2-file-1").read_text() == "id=2"


def launch_with_proxies(command=("serve",), **changes):
    sites = {}
    for n in (1, 2):
        bind = {"client": 100 + n, "peer": 200 + n}
        sites[n] = Site(n, Path(f"/{n}"), bind, {"client": 300 + n, "peer": 400 + n}, sites)
        vars(sites[n]).update({name: value(n) for name, value in changes.items()})
    system = SimpleNamespace(ports=("client", "peer"), udp_ports=("peer",), own_network=False)
    system.own_addresses = "bind_host" in changes
    node = SimpleNamespace(commands=lambda: [list(command)], machine=None)
    return launch_of_cluster(system, SimpleNamespace(all_sites=sites, nodes=dict.fromkeys(sites, node)))


@pytest.mark.parametrize(
    ("changes", "routes", "count"),
    [
        ({}, ["tcp,127.0.0.1:402,127.0.0.1:202", "tcp,127.1.1.2:202,127.0.0.1:202"], 10),
        (
            {"bind_host": lambda n: f"127.9.0.{n}", "advertise_host": lambda n: f"127.9.1.{n}"},
            ["udp,127.9.1.2:402,127.9.0.2:202"],
            6,
        ),
        (
            {"advertise": lambda n: {"client": 300 + n}, "peer_proxies": lambda n: {3 - n: 500 + n}},
            ["tcp,127.0.0.1:501,127.0.0.1:202"],
            4,
        ),
    ],
)
def test_each_proxy_of_the_run_has_a_route(changes, routes, count):
    launch = launch_with_proxies(**changes)
    assert set(routes) <= set(map(str, launch.routes))
    assert len(launch.routes) == count
    assert [member.port for member in launch.members] == [301, 302]


def test_members_do_not_wait_for_the_harness_as_their_parent():
    launch = launch_with_proxies(["serve", "--parent-id", str(os.getpid()), "--quiet"])
    assert launch.members[0].launch.commands == [["serve", "--quiet"]]


def test_members_keep_the_user_of_the_run(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert launch_with_proxies().members[0].launch.user == (1000, os.getegid())
