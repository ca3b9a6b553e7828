"""The image's entry point, with the commands and environments of the Compose file and the StatefulSet."""

import json
import shlex
import shutil
import signal
import time
from dataclasses import replace

import pytest

from telegraft.dev.compatibility.tests.last_release import LAST_RELEASE, install_or_skip
from telegraft.harness.tests.deployment import manifests
from telegraft.harness.tests.deployment.namespaces import TIMEOUT_S, Engine
from telegraft.impl.cli.certificates import Authority
from telegraft.impl.runtime.version import version

pytestmark = pytest.mark.external

DATA = "/var/lib/telegraft"
PASSWORD = "a long password\n"
WAITING = "waiting for initial members"


class Cluster:
    """Three containers, and what docs/operations/containers.md tells their operator to do."""

    def __init__(self, engine, nodes):
        self.engine, self.nodes = engine, nodes
        self.token, self.sent = "", []

    def until(self, condition):
        deadline = time.monotonic() + TIMEOUT_S
        while not (result := condition()):
            assert time.monotonic() < deadline, "\n".join(map(self.engine.log, self.nodes))
            time.sleep(0.1)
        return result

    def until_logged(self, node, words):
        self.until(lambda: words in self.engine.log(node))

    def until_ready(self, *nodes):
        for node in nodes:
            self.until(lambda node=node: self.is_listening(node) and self.engine.is_ready(node))

    def is_listening(self, node):
        return '"ready"' in self.engine.log(node)

    def start(self, *nodes):
        for node in nodes:
            self.engine.start(node)

    def run_once(self, node, line, **mounts):
        """Run a command in place of a stopped node, like ``docker compose run``."""
        self.engine.start(replace(node, command=line.split(), mounts=node.mounts | mounts))
        assert self.engine.wait(node) == 0, self.engine.log(node)

    def telegraft(self, node, line, stdin=""):
        done = self.engine.execute(node, "telegraft", *line.split(), stdin=stdin, TELEGRAFT_TOKEN=self.token)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def api(self, node, method, path, body=None, **headers):
        headers["Authorization"] = f"Bearer {self.token}"
        response = self.engine.request(node, method, path, json=body, headers=headers)
        assert response.is_success, response.text
        return response.json()

    def status(self, node):
        self.until(lambda: self.is_listening(node))
        return self.engine.request(node, "GET", "/v1/status").json()

    def data(self, node):
        return self.engine.volume(node.mounts[DATA][0]) / "data"

    def lose_volume(self, node):
        self.engine.stop(node, signal.SIGKILL)
        shutil.rmtree(self.data(node).parent)

    def claim(self):
        """Wait for the cluster, become its administrator, and send a first message."""
        self.until_ready(*self.nodes)
        first, *_ = self.until(lambda: [one for one in self.nodes if "auth register" in self.engine.log(one)])
        self.telegraft(first, f"auth register ann --link {DATA}/data/first-administrator", PASSWORD)
        self.token = self.telegraft(first, "auth log-in ann", PASSWORD).strip()
        self.chat = self.api(first, "POST", "/v1/chats", {"name": "tea"})["chat_id"]
        self.send(first)

    def send(self, node):
        text = f"message {len(self.sent)}"
        self.api(node, "PUT", f"/v1/chats/{self.chat}/messages/{len(self.sent) + 1}", {"text": text})
        self.sent.append(text)

    def check_messages(self, *nodes):
        self.until_ready(*nodes)
        for node in nodes:
            self.send(node)
            items = self.api(node, "GET", f"/v1/chats/{self.chat}/messages")["items"]
            assert [item["text"] for item in items if item.get("text", "").startswith("message")] == self.sent

    def check_waits_to_be_added(self, node):
        self.until_logged(node, "this node is not a member yet")
        status = self.status(node)
        assert (status["membership"], self.engine.is_ready(node)) == ("waiting", False)
        assert f"telegraft member remove {status['node_id']}" in self.engine.log(node)
        assert f"telegraft member add https://{node.host}:8101" in self.engine.log(node)

    def voters(self, node):
        members = json.loads(self.telegraft(node, "member list --json"))["members"]
        return [member["node_id"] for member in members if member["role"] == "voter"]


@pytest.fixture
def engine(tmp_path):
    with Engine(tmp_path) as running:
        yield running


@pytest.fixture
def compose(engine):
    services = manifests.compose_services()
    certs = services.pop("certs")
    for _ in range(2):  # at every `up`
        engine.start(certs)
        assert engine.wait(certs) == 0, engine.log(certs)
    return Cluster(engine, list(services.values()))


@pytest.fixture
def kubernetes(engine, tmp_path):
    authority, secret = Authority(tmp_path / "ca", "chat"), engine.volume("certs")
    shutil.copy(authority.file, secret)
    for ordinal in range(4):
        shutil.copy(authority.certify(ordinal + 1, [manifests.pod(ordinal).host]), secret / f"telegraft-{ordinal}.pem")
    replicas = manifests.resources()["StatefulSet", "telegraft"]["spec"]["replicas"]
    return Cluster(engine, [manifests.pod(ordinal) for ordinal in range(replicas)])


@pytest.fixture(params=["compose", "kubernetes"])
def cluster(request):
    return request.getfixturevalue(request.param)


def test_cluster_bootstraps_and_survives_a_restart_with_new_addresses(cluster, engine):
    one, two, three = cluster.nodes
    cluster.start(three, one)
    for node in (three, one):
        cluster.until_logged(node, WAITING)
        assert not cluster.data(node).exists()
        assert not engine.is_ready(node)
    assert engine.stop(three) == 128 + signal.SIGTERM
    cluster.start(two, three)
    cluster.claim()
    assert not any('"level": "error"' in engine.log(node) for node in cluster.nodes)
    assert "valid: node 2 of cluster 'chat'" in cluster.telegraft(two, "validate")

    before = set(engine.addresses.values())
    assert [engine.stop(node) for node in cluster.nodes] == [0, 0, 0]
    cluster.start(two, three)  # a majority is enough from now on
    cluster.check_messages(two, three)
    cluster.start(one)
    cluster.check_messages(*cluster.nodes)
    assert before.isdisjoint(engine.addresses.values())


def test_a_node_that_lost_its_volume_is_replaced_under_its_name(cluster, engine):
    one, two, three = cluster.nodes
    cluster.start(*cluster.nodes)
    cluster.claim()
    cluster.lose_volume(one)
    cluster.start(one)
    cluster.check_waits_to_be_added(one)
    assert "knows an earlier data directory" in engine.log(one)
    engine.stop(one)
    cluster.start(one)
    cluster.check_waits_to_be_added(one)
    cluster.check_messages(two, three)

    cluster.telegraft(two, "member remove 1")
    cluster.telegraft(two, f"member add https://{one.host}:8101")
    assert cluster.voters(two) == [1, 2, 3]
    cluster.telegraft(two, "cluster health --wait 30")
    engine.stop(three)
    cluster.until(lambda: cluster.status(two)["leader_id"] in (1, 2))
    cluster.check_messages(one, two)


def test_two_lost_volumes_make_no_new_cluster_until_the_survivor_is_restored(cluster, engine):
    *lost, survivor = cluster.nodes
    cluster.start(*cluster.nodes)
    cluster.claim()
    engine.stop(survivor)
    for node in lost:
        cluster.lose_volume(node)
    cluster.start(*lost)
    for node in lost:
        cluster.until_logged(node, WAITING)
        assert not cluster.data(node).exists()
    cluster.start(survivor)
    for node in lost:
        cluster.check_waits_to_be_added(node)
    assert not engine.is_ready(survivor)

    assert [engine.stop(node) for node in cluster.nodes] == [0, 0, 0]
    cluster.run_once(survivor, f"telegraft recover {DATA}/chat.backup")
    backup = {"/srv/survivor": (survivor.mounts[DATA][0], True)}
    for node in lost:
        cluster.run_once(node, "telegraft recover /srv/survivor/chat.backup", **backup)
    cluster.start(*cluster.nodes)
    cluster.until_ready(*cluster.nodes)
    cluster.token = cluster.telegraft(survivor, "auth log-in ann", PASSWORD).strip()  # a write may have been lost
    cluster.check_messages(*cluster.nodes)


def test_node_rejoins_once_its_missing_volume_is_mounted(kubernetes, engine):
    cluster, node = kubernetes, kubernetes.nodes[2]
    cluster.start(*cluster.nodes)
    cluster.claim()
    engine.stop(node)
    unmounted = replace(node, mounts=node.mounts | {DATA: ("empty", False)})
    cluster.start(unmounted)
    cluster.check_waits_to_be_added(unmounted)
    engine.stop(unmounted)
    cluster.start(node)
    cluster.check_messages(*cluster.nodes)


def test_a_fourth_replica_waits_to_be_added(kubernetes):
    cluster, fourth = kubernetes, manifests.pod(3)
    cluster.start(fourth, *cluster.nodes)
    cluster.claim()
    cluster.check_waits_to_be_added(fourth)
    cluster.telegraft(cluster.nodes[0], f"member add https://{fourth.host}:8101")
    cluster.check_messages(fourth)
    assert cluster.voters(fourth) == [1, 2, 3, 4]


def test_containers_of_the_last_release_are_replaced_one_at_a_time(cluster, engine, tmp_path):
    """``test_rolling_upgrade`` tests the nodes. This adds the manifests, and volumes that ``init`` has formatted."""
    old = shlex.quote(str(install_or_skip(tmp_path)))
    for node in cluster.nodes:
        cluster.start(replace(node, command=["sh", "-ec", f"{old} init; exec {old} node"]))
    cluster.claim()

    for node in reversed(cluster.nodes):
        assert cluster.status(node)["version"] == LAST_RELEASE.version
        assert engine.stop(node) == 0
        cluster.check_messages(*(other for other in cluster.nodes if other is not node))
        cluster.start(node)
        cluster.check_messages(*cluster.nodes)
        assert cluster.status(node)["version"] == version()
    assert cluster.voters(cluster.nodes[0]) == [1, 2, 3]
