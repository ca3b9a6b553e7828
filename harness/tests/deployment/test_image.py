"""The image builds from the Dockerfile, and runs a node. With ``REAL_BASE_IMAGE=1``, its base comes from a registry."""

import os
import shutil
import signal
import time

import pytest

from telegraft.harness.tests.deployment import base_image
from telegraft.harness.tests.deployment.buildah import Buildah, WorkingContainer
from telegraft.harness.tests.deployment.namespaces import TIMEOUT_S, Engine, require_namespaces

pytestmark = pytest.mark.external

REQUIRED_VARIABLES = {
    "TELEGRAFT_CLUSTER": "chat",
    "TELEGRAFT_NODE_ID": "1",
    "TELEGRAFT_ADVERTISE_PEER": "127.0.0.1:9101",
}

WRITE = """
from telegraft import SyncClient

with SyncClient(["http://127.0.0.1:8101"]) as client:
    client.create_user("ann", password="a long password")
    ann = client.log_in("ann", "a long password")
    chat_id = ann.create_chat("tea").chat_id
    ann.send(chat_id, "hello")
    print(chat_id)
"""

READ = """
import sys
from telegraft import SyncClient

with SyncClient(["http://127.0.0.1:8101"]) as client:
    ann = client.log_in("ann", "a long password")
    print(*(message.text for message in ann.iter_messages(int(sys.argv[1]))))
"""

GET_WEB_UI = """
import ssl
from urllib.request import urlopen

tls = ssl.create_default_context(cafile="/srv/certs/ca.pem")
print(urlopen("https://127.0.0.1:8101/", context=tls).read().decode())
"""


@pytest.fixture(scope="module")
def buildah(tmp_path_factory):
    """A store that has the image."""
    folder = tmp_path_factory.mktemp("image")
    store = Buildah(folder)
    require_namespaces()
    try:
        if os.environ.get("REAL_BASE_IMAGE") == "1":
            store.build("--pull")
        else:
            base_image.add_stand_in(store, folder)
            base_image.download_wheels(folder / "wheels")
            store.build("--pull-never", f"--volume={folder / 'wheels'}:{base_image.WHEELS}:ro")
        yield store
    finally:
        shutil.rmtree(folder)  # over a gigabyte, which pytest would keep


@pytest.fixture
def container(buildah, tmp_path):
    """A new container. Its network has only loopback, so that it can listen at the image's default addresses."""
    with Engine(tmp_path) as engine:
        created = WorkingContainer(buildah, engine.namespace("image"), tmp_path / "node.log")
        created.environment = dict(REQUIRED_VARIABLES)
        yield created


def wait_until_healthy(container):
    deadline = time.monotonic() + TIMEOUT_S
    while '"ready"' not in container.log() or container.check_health().returncode:
        assert container.is_running(), container.log()
        assert time.monotonic() < deadline, container.log()
        time.sleep(0.2)


def test_image_with_its_defaults_refuses_to_start_without_certificates(container):
    with container.running():
        deadline = time.monotonic() + TIMEOUT_S
        while container.is_running():
            assert time.monotonic() < deadline, container.log()
            time.sleep(0.2)
    assert "telegraft certs" in container.log()


def test_image_that_allows_plaintext_keeps_a_message_across_a_restart(container):
    container.environment |= {"TELEGRAFT_PEER_ALLOW_PLAIN": "true", "TELEGRAFT_HTTP_ALLOW_PLAIN": "true"}
    unhealthy = container.check_health()
    assert unhealthy.returncode == 1, unhealthy.stderr
    assert "does not respond" in unhealthy.stdout, unhealthy.stderr

    with container.running():
        wait_until_healthy(container)
        chat_id = container.output_of("python", "-c", WRITE)
        assert container.stop(signal.SIGTERM) == 0, container.log()

    (volume,) = container.config["Volumes"]
    assert container.output_of("stat", "--format=%u:%g", f"{volume}/data/chat.db") == "10001:10001"

    with container.running():
        wait_until_healthy(container)
        assert container.output_of("python", "-c", READ, chat_id) == "tea hello"


def test_image_with_its_own_certificates_serves_the_web_ui_over_tls(container):
    container.output_of("telegraft", "certs", "--dir", "/srv/certs", "chat", "1=127.0.0.1")
    container.environment["TELEGRAFT_HTTP_CERTIFICATE"] = "/srv/certs/node-1.pem"
    container.environment["TELEGRAFT_PEER_CERTIFICATE"] = "/srv/certs/node-1.pem"
    container.environment["TELEGRAFT_PEER_CA"] = "/srv/certs/ca.pem"

    with container.running():
        wait_until_healthy(container)
        assert "<title>Telegraft" in container.output_of("python", "-c", GET_WEB_UI)
