"""A node sees its image, volumes and files, the host stays as it is, and a power loss reaches the volumes."""

import functools
import os
import subprocess
import traceback
from contextlib import closing
from pathlib import Path

import pytest

from telegraft.harness.cluster.machines import namespaces
from telegraft.harness.cluster.machines.image import ImageError, unpack
from telegraft.harness.cluster.machines.node_root import NodeRoot, remove_tree
from telegraft.harness.cluster.machines.tests.local_images import FOLDER, link, programs, save_image
from telegraft.harness.cluster.tracer.crash_points import CrashPoint
from telegraft.harness.cluster.tracer.messages import TracerSettings
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk
from telegraft.impl.client.tests.forking import FORK_WARNING

pytestmark = pytest.mark.long

REFUSED = 77
VOLUME = "/var/lib/telegraft-test"
SYNCS = f"echo 1 > {VOLUME}/own; sync {VOLUME}/own {VOLUME}"


def as_ordinary_user(test):
    """Run a test in a child process that has entered a user namespace, as the harness does."""

    @pytest.mark.filterwarnings(FORK_WARNING)  # the other threads are pytest's
    @functools.wraps(test)
    def run(**arguments):
        if not (child := os.fork()):
            code = REFUSED
            try:
                namespaces.become_only_user(1234, 1234)
                namespaces.unshare(namespaces.Namespace.MOUNT)
                code = 1
                test(**arguments)
                code = 0
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(code)

        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if code == REFUSED:
            pytest.skip("this machine refuses user namespaces")
        assert code == 0

    return run


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    folder = tmp_path_factory.mktemp("image")
    (folder / "host").mkdir()
    files = {
        "etc/passwd": "root:x:0:0::/root:/bin/sh\nstore:x:70:71::/home/store:/bin/sh\n",
        "etc/hosts": link(folder / "host/hosts"),
        "out": link(folder / "host"),
        f"{VOLUME}/seed": "seed\n",
        "data": link(VOLUME),
        "srv/old": "old\n",
        "served": link("/srv"),
        "run": FOLDER,
    }
    layers = [programs("sh", "cat", "id", "sync", "mkdir", "mv"), files]
    return unpack(save_image(folder / "image.tar", layers, WorkingDir="/app"), folder / "a, b:c")


class Node:
    def __init__(self, folder, image, volumes=(VOLUME,), user="", shared=()):
        self.home = folder / "node, a:b"
        self.home.mkdir()
        self.scratch = folder / "scratch, a:b"
        self.root = NodeRoot(self.home, self.scratch, image=image, volumes=volumes, user=user, shared=shared)
        self.disk = TracedDisk(TracerSettings(self.home, folder / "disk", scratch_patterns=("/srv/cache",)))

    def start(self, script, before_exec=lambda: None):
        def prepare():
            self.root.enter()
            before_exec()

        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen(["sh", "-ec", script], env=self.root.environment or None, preexec_fn=prepare, **output)

    def run(self, script):
        return self.start(script).communicate()[0]

    def trace(self, script):
        self.disk.begin()
        process = self.disk.spawn(functools.partial(self.start, script))
        output = process.communicate()[0]
        assert process.returncode == 0, output

    def lose(self, script, afterwards=":"):
        """Return the files that could hide a loss."""
        with closing(self.disk):
            self.trace(script)
            self.disk.power_off()
            self.trace(afterwards)
        assert self.disk.status.problem == ""
        return [file.path for file in self.disk.unjudged if file.could_hide_loss]


@as_ordinary_user
def test_a_node_has_its_image_and_keeps_its_changes_but_not_its_shared_memory(image, tmp_path):
    (tmp_path / "clock").write_text("shared\n")
    node = Node(tmp_path, image, user="store", shared=[tmp_path / "clock"])
    seen = node.run(f"id -u; id -g; echo $HOME $PWD; cat /data/seed {tmp_path}/clock; echo new >/srv/old; :>/dev/shm/f")
    assert seen.split() == ["70", "71", "/home/store", "/app", "seed", "shared"]
    assert node.run("echo /dev/shm/*; cat /srv/old /etc/hosts") == f"/dev/shm/*\nnew\n{Path('/etc/hosts').read_text()}"
    assert " /proc/sys proc ro," in node.run("cat /proc/mounts")
    assert (image.root / "srv/old").read_text() == "old\n"

    remove_tree(node.scratch)
    assert not node.scratch.exists()


@pytest.mark.parametrize("has_image", [True, False])
@as_ordinary_user
def test_volumes_and_files_appear_without_changing_the_host(has_image, image, tmp_path):
    host = tmp_path / "host"
    host.mkdir()
    (host / "old").write_text("host")
    node = Node(tmp_path, image if has_image else None, volumes=["/telegraft-test", f"{host}/v/w", f"{host}/v"])
    paths = ["relative/f", "/telegraft-test/f", f"{host}/old", f"{host}/new/f", f"{host}/v/w/f"]
    for path in paths:
        node.root.write_file(path, f"{path}\n")

    for _ in ("start", "restart"):
        assert node.run(f"cat {' '.join(paths)}; echo 1 >> /telegraft-test/g").split() == paths
    assert (node.home / "telegraft-test/g").read_text() == "1\n1\n"
    assert {path.name: path.read_text() for path in host.iterdir()} == {"old": "host"}
    assert not Path("/telegraft-test").exists()


@as_ordinary_user
def test_the_links_of_an_image_lead_no_mount_or_file_to_the_host(image, tmp_path):
    node = Node(tmp_path, image, volumes=["/out/volume"])
    node.root.write_file("/out/f", "text")
    assert node.run("cat /out/f > /out/volume/f; cat /out/volume/f") == "text"
    assert not any((image.root / "out").iterdir())


@as_ordinary_user
def test_a_failure_to_enter_is_logged(image, tmp_path):
    node = Node(tmp_path, image)
    node.run("mv /app /moved; : > /app")
    assert node.run(":").startswith("error: Telegraft cannot set up the node's files: ")


@pytest.mark.parametrize(
    "settings",
    [{"user": "nemo"}, {"user": "0:nemo"}, *({"volumes": [one]} for one in ("v", "/", "/proc/v", "/srv/old"))],
)
def test_an_impossible_user_or_volume_is_refused(settings, image, tmp_path):
    with pytest.raises(ImageError):
        Node(tmp_path, image, **settings)


@pytest.mark.parametrize(
    ("log", "is_about_user"),
    [
        ("chown: changing ownership of '/data': Invalid argument", True),
        ('error: failed switching to "store": operation not permitted', True),
        ("initdb: error: cannot be run as root", True),
        ('"root" execution of the PostgreSQL server is not permitted.', True),
        ("cannot open root.db: Invalid argument", False),
    ],
)
def test_advice_names_the_user_of_the_image(log, is_about_user, image, tmp_path):
    assert ('user = "store"' in Node(tmp_path, image).root.advice(log)) == is_about_user


@pytest.mark.parametrize("has_image", [True, False])
@as_ordinary_user
def test_a_power_loss_rolls_back_a_volume(has_image, image, tmp_path):
    node = Node(tmp_path, image if has_image else None)
    assert node.lose(f"{SYNCS}; cd {VOLUME}; echo 2 >> own; mkdir new; : > /dev/shm/f", f"cat {VOLUME}/own") == []
    assert node.run(f"cd {VOLUME}; cat own; echo n*") == "1\nn*\n"
    assert [file.path for file in node.disk.unjudged] == ["/dev/shm/f"]


@as_ordinary_user
def test_a_power_loss_restores_a_folder_without_following_the_link_that_replaced_it(image, tmp_path):
    node = Node(tmp_path, image)
    node.root.write_file("/data/d/f", "text")
    node.lose("mv /data/d /data/e; mv /out /data/d")
    assert node.run("cat /data/d/f") == "text"
    assert not any((image.root / "out").iterdir())


@as_ordinary_user
def test_a_crash_point_names_a_file_of_a_volume_by_its_place_in_the_directory(image, tmp_path):
    node = Node(tmp_path, image)
    with closing(node.disk):
        node.disk.begin()
        node.disk.aim(CrashPoint(call="rename", moment="after", hold_ms=1))
        node.disk.spawn(functools.partial(node.start, "mv /data/seed /data/new")).communicate()
        assert node.disk.query().reached.path == f"{VOLUME[1:]}/new"


@as_ordinary_user
def test_an_unsynced_move_from_the_host_is_undone(tmp_path):
    (tmp_path / "f").write_text("data")
    Node(tmp_path, None, volumes=()).lose("mv ../f f")
    assert (tmp_path / "f").read_text() == "data"


@pytest.mark.parametrize(
    ("script", "afterwards", "named"),
    [
        ("echo new >> /served/old; echo line > /srv/log", "cat /srv/old", ["/srv/old"]),
        ("mkdir /served/d ../../e; : > /served/old; : > /etc/f", ":", ["/e", "/etc/f", "/srv/d", "/srv/old"]),
        ("mkdir /served/d; sync /srv; : > /srv/cache; echo 1 > /run/a.pid; : > /run/a.lock", "cat /run/a.pid", []),
    ],
)
@as_ordinary_user
def test_data_outside_the_volumes_is_named_as_the_node_sees_it(script, afterwards, named, image, tmp_path):
    assert Node(tmp_path, image).lose(f"{SYNCS}; {script}", afterwards) == named


@as_ordinary_user
def test_without_an_image_shared_memory_lasts_until_a_power_loss(tmp_path):
    node = Node(tmp_path, None)
    node.run(": > /dev/shm/f")
    assert node.run("echo /dev/shm/f*") == "/dev/shm/f\n"
    node.root.clear_memory()
    assert node.run("echo /dev/shm/f*") == "/dev/shm/f*\n"
