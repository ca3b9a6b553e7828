"""A fake cluster API: initial members 1 to 3, and node 4 at http://new, which waits to join."""

import json

import httpx2
import msgspec

from telegraft.impl.api.tests.fake_service import STATUS
from telegraft.impl.cli.cluster.members import ClusterAdmin
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.operator import NodeApi
from telegraft.impl.http.header_formats import NOT_DONE


class PlayedGroup:
    """Carries out the changes that are asked for. A test may put another function in the place of ``change``."""

    def __init__(self):
        self.index = 0
        self.members = {n: self.member(n, "1", "voter") for n in (1, 2, 3)}
        self.leader = 1
        self.changes = []
        self.new_member = msgspec.to_builtins(STATUS) | {
            "cluster": "tea",
            "node_id": 4,
            "incarnation": "77",
            "membership": "waiting",
            "peer": "127.0.0.1:9104",
            "peers": {},
        }
        self.behind = [900, 300, 10]
        self.unavailable = 0

    @staticmethod
    def member(node_id, incarnation, role):
        url = f"http://node-{node_id}"
        return {"node_id": node_id, "incarnation": incarnation, "peer": "", "url": url, "role": role, "behind": 0}

    def operated(self):
        """The operator's view of it through node 2, and what the operator is told."""
        said = []
        api = NodeApi("http://node-2", open_http(1.0, httpx2.MockTransport(self.answer)))
        return ClusterAdmin(api, said.append), said

    def answer(self, request):
        if self.unavailable:
            self.unavailable -= 1
            return httpx2.Response(503, json={"type": NOT_DONE, "detail": "no leader", "reason": "no-leader"})
        match (request.url.host, request.url.path):
            case ("new", "/v1/status"):
                return httpx2.Response(200, json=self.new_member)
            case (_, "/v1/status"):
                return httpx2.Response(200, json=self.new_member | {"incarnation": "1", "leader_id": self.leader})
            case (_, "/v1/cluster"):
                return httpx2.Response(200, json=self.view())
            case (_, "/v1/cluster/transfer"):
                self.leader = json.loads(request.content)["target"] or 2
                return httpx2.Response(200, json={"target": self.leader})
        return self.change(json.loads(request.content))

    def view(self):
        for member in self.members.values():
            if member["role"] == "learner":
                member["behind"] = self.behind.pop(0) if self.behind else 0
        members = [{**member, "match_index": 5} for member in self.members.values()]
        shared = {"cluster": "tea", "changing": False, "leader_id": self.leader, "term": 3}
        return {**shared, "configuration_index": self.index, "configuration_term": 2, "members": members}

    def change(self, body):
        if (body["expected_index"], body["expected_term"]) != (self.index, 2):
            return httpx2.Response(409, json={"detail": "the group has changed", "reason": "configuration-changed"})
        self.changes.append(body)
        self.index += 10
        self.members = {
            one["node_id"]: {**one, "role": "voter" if one["node_id"] in body["voters"] else "learner", "behind": 0}
            for one in body["members"]
        }
        return httpx2.Response(200, json={"configuration_index": self.index})

    @property
    def roles(self):
        return {node_id: member["role"] for node_id, member in self.members.items()}
