"""Membership commands on a cluster of real processes under write load."""

import json
import threading
import urllib.error
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from telegraft.dev.sizes import sampled
from telegraft.harness.tests.command_process import telegraft
from telegraft.harness.tests.local_cluster import Cluster

pytestmark = pytest.mark.long

PAUSE_S = 0.01
"""Between two writes of a client: there are always some under way, and time for the other processes."""


class Load:
    """One client for each of some nodes, writing one message after the other; remembers what was acknowledged."""

    def __init__(self, cluster: Cluster, through: tuple[int, ...]) -> None:
        self.cluster = cluster
        self.through = through
        self.user = cluster.persist(through[0], "POST", "/v1/users", {"username": "ann"})["user_id"]
        self.chat = cluster.persist(through[0], "POST", "/v1/chats", {"name": "tea"}, self.user)["chat_id"]
        self.acknowledged: list[str] = []
        self._stop = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        threads = [threading.Thread(target=self._write, args=(number,)) for number in self.through]
        for thread in threads:
            thread.start()
        try:
            self.cluster.wait(lambda: len(self.acknowledged) > 15)
            yield
            enough = len(self.acknowledged) + 15
            self.cluster.wait(lambda: len(self.acknowledged) > enough)
        finally:
            self._stop.set()
            for thread in threads:
                thread.join()

    def _write(self, through: int) -> None:
        count = 0
        while not self._stop.wait(PAUSE_S):
            count += 1
            text = f"{through}-{count}"
            try:
                path = f"/v1/chats/{self.chat}/messages/txn-{text}"
                self.cluster.call(through, "PUT", path, {"text": text}, self.user)
                self.acknowledged.append(text)
            except urllib.error.HTTPError as error:
                error.close()
            except OSError:
                pass

    def lost(self, through: int) -> set[str]:
        """What was acknowledged and is not there."""
        seen: set[str] = set()
        after = 1
        while True:
            path = f"/v1/chats/{self.chat}/messages?after={after}&limit=250"
            items = self.cluster.persist(through, "GET", path, user=self.user)["items"]
            if not items:
                return set(self.acknowledged) - seen
            seen |= {item["text"] for item in items}
            after = items[-1]["seq"]


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path)


def logged(folder: Path, number: int) -> list[dict[str, Any]]:
    lines = (folder / "cluster" / f"node-{number}" / "node.log").read_text().splitlines()
    return [json.loads(line) for line in lines if line.startswith("{")]


@sampled("itself")
@pytest.mark.parametrize("through_itself", [False, True], ids=["through another node", "through itself"])
def test_the_leader_is_removed(cluster: Cluster, through_itself: bool) -> None:
    with cluster.up("--no-restart"):
        leader = cluster.leader()
        stay = tuple(number for number in (1, 2, 3) if number != leader)
        term = int(cluster.call(leader, "GET", "/v1/status")["term"])
        load = Load(cluster, stay)
        with load.running():
            asked = cluster.first + (leader if through_itself else stay[0]) - 1
            done = telegraft("member", "remove", str(leader), "--cluster", f"http://127.0.0.1:{asked}")
        assert done.returncode == 0, done.stderr
        assert f"node {leader} is no longer a member" in done.stderr
        heir = cluster.wait(lambda: cluster.call(stay[0], "GET", "/v1/status")["leader_id"])
        assert heir in stay
        asked_to = [
            record for record in logged(cluster.folder, heir) if record["event"] == "leadership transfer accepted"
        ]
        assert [(record["peer"], record["term"]) for record in asked_to] == [(leader, term)]
        assert cluster.call(heir, "GET", "/v1/status")["term"] == term + 1
        cluster.wait(lambda: cluster.call(leader, "GET", "/v1/status")["membership"] == "removed")
        assert load.lost(stay[0]) == load.lost(stay[1]) == set()
