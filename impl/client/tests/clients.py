"""Clients of fake and scripted nodes, and responses for their scripts."""

from random import Random

import httpx2

from telegraft.impl.api.app import create_app
from telegraft.impl.client.client import Client
from telegraft.impl.client.tests.scripted import (
    ScriptedTransport,
    problem,
)


def connected(service):
    return Client(["http://node"], transport=httpx2.ASGITransport(create_app(service)), user_id=7)


A, B, C = "http://a:1", "http://b:2", "http://c:3"
IDS = {1: A, 2: B, 3: C}
INVALID = problem(422, "invalid-request")
REJECTED = problem(403, "not-a-member", node=2, reason="not-a-member", as_of=4)
ENDED = problem(401, "session-ended", node=2, reason="session-ended", as_of=0)
"""It says nothing of an attempt before this one, which was in time."""


def client(*steps, nodes=IDS, **how):
    transport = ScriptedTransport(steps)
    return Client(nodes, transport=transport, rng=Random(1), user_id=7, **how), transport
