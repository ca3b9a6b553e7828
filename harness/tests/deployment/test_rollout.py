"""A rollout under Kubernetes's own controllers never takes down a second pod."""

import json
import subprocess
from itertools import count

import pytest

from telegraft.harness.tests.deployment.control_plane import Namespace, control_plane
from telegraft.harness.tests.deployment.nginx import running, wait_until
from telegraft.harness.tests.deployment.programs import DEPLOY

pytestmark = pytest.mark.external

SCRIPT = DEPLOY / "kubernetes" / "rollout.sh"
NUMBERS = count()


@pytest.fixture(scope="module")
def config(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as file:
        yield file


@pytest.fixture
def cluster(config):
    """The shipped manifests after a change of the image, with pod 1 unready."""
    name = f"test-{next(NUMBERS)}"
    cluster = Namespace(config, name)
    cluster.kubectl("create", "namespace", name)
    cluster.kubectl("apply", "-f", DEPLOY / "kubernetes")
    wait_until(lambda: len(cluster.pod_ids()) == 3)
    for ordinal in range(3):
        cluster.set_ready(ordinal, ordinal != 1)

    cluster.first_ids = cluster.pod_ids()
    cluster.kubectl("set", "image", "statefulset/telegraft", "telegraft=telegraft:next")
    wait_until(lambda: cluster.get("statefulset/telegraft")["status"]["observedGeneration"] == 2)
    return cluster


def replaced(cluster):
    return {ordinal for ordinal, uid in cluster.pod_ids().items() if uid != cluster.first_ids[ordinal]}


def test_only_the_default_strategy_deletes_a_ready_pod_while_another_is_unready(cluster):
    assert cluster.pod_ids() == cluster.first_ids
    strategy = {"spec": {"updateStrategy": {"type": "RollingUpdate"}}}
    cluster.kubectl("patch", "statefulset/telegraft", "-p", json.dumps(strategy))
    wait_until(lambda: replaced(cluster))
    assert replaced(cluster) == {2}


def test_manifest_applies_over_a_statefulset_with_the_default_strategy(cluster):
    cluster.kubectl("patch", "statefulset/telegraft", "-p", json.dumps({"spec": {"updateStrategy": None}}))
    cluster.kubectl("apply", "-f", DEPLOY / "kubernetes")
    assert cluster.get("statefulset/telegraft")["spec"]["updateStrategy"] == {"type": "OnDelete"}


def test_script_replaces_the_unready_pod_first_and_waits_for_each(cluster, tmp_path):
    log = tmp_path / "log"
    done = set()
    with running(["sh", SCRIPT, *cluster.flags], log) as script:
        for ordinal in (1, 0, 2):
            done.add(ordinal)
            wait_until(lambda ordinal=ordinal: f"evicted telegraft-{ordinal}\nwaiting: 2 of 3" in log.read_text())
            assert replaced(cluster) == done
            cluster.set_ready(ordinal, True)
        assert script.wait(60) == 0


def test_budget_refuses_to_evict_a_ready_pod_while_another_is_unready(cluster, capfd, tmp_path):
    """This covers a pod that fails after the script has looked."""
    wait_until(lambda: cluster.get("pdb/telegraft")["status"]["currentHealthy"] == 2)
    namespace = cluster.get("pdb/telegraft")["metadata"]["namespace"]
    body = tmp_path / "eviction.json"
    body.write_text(json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "telegraft-0"}}))
    with pytest.raises(subprocess.CalledProcessError):
        cluster.kubectl("create", "--raw", f"/api/v1/namespaces/{namespace}/pods/telegraft-0/eviction", "-f", body)
    assert "TooManyRequests" in capfd.readouterr().err


def test_script_evicts_nothing_without_the_budget(cluster):
    cluster.kubectl("delete", "pdb/telegraft")
    assert subprocess.run(["sh", SCRIPT, *cluster.flags], check=False, timeout=60).returncode == 1
    assert cluster.pod_ids() == cluster.first_ids
