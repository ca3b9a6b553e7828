"""Browsers and their push services in memory, around a simulated cluster."""

import json
from base64 import urlsafe_b64encode
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import count
from typing import NamedTuple

import http_ece
import trio
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from telegraft.impl.chat import commands
from telegraft.impl.chat.push.keys import ServerKey, new_key
from telegraft.impl.chat.push.responses import Response
from telegraft.impl.node.tests.scripted_cluster import QUIET, QUIET_LIMITS, ScriptedCluster

CONTACT = "mailto:ops@example.org"
PEM = new_key()
SERVER_KEY = ServerKey(PEM, CONTACT)
HOSTS = ("one.invalid", "*.two.invalid")

HANG = object()
"""In place of a response: the service never answers."""


def base64url(data):
    return urlsafe_b64encode(data).decode().rstrip("=")


class Request(NamedTuple):
    at: float
    headers: dict
    size_bytes: int
    payload: dict


class Browser:
    """One subscription. Its service gives the ``responses`` in order, and then accepts every push."""

    def __init__(self, number, host="one.invalid"):
        self._key = ec.derive_private_key(number, ec.SECP256R1())
        self._secret = number.to_bytes(16)
        self.endpoint = f"https://{host}/secret-path-{number}"
        self.p256dh = base64url(self._key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint))
        self.auth = base64url(self._secret)
        self.session = 0
        self.responses = []
        self.requests = []

    @property
    def bodies(self):
        return [request.payload["body"] for request in self.requests]

    def to_json(self):
        return {"endpoint": self.endpoint, "expirationTime": None, "keys": {"p256dh": self.p256dh, "auth": self.auth}}

    async def receive(self, headers, body):
        payload = json.loads(http_ece.decrypt(body, private_key=self._key, auth_secret=self._secret))
        self.requests.append(Request(trio.current_time(), headers, len(body), payload))
        response = self.responses.pop(0) if self.responses else Response(201)
        if response is HANG:
            await trio.sleep_forever()
        if isinstance(response, Exception):
            raise response
        return response


class Team:
    """Ann writes to Bob, whose ``browser`` is subscribed. It is also the nodes' transport."""

    def __init__(self, cluster):
        self.cluster = cluster
        self._browsers = {}
        self._numbers = count(1)

    async def post(self, destination, headers, body):
        return await self._browsers[f"{destination.origin}{destination.target}"].receive(headers, body)

    async def aclose(self):
        pass

    async def set_up(self):
        self.ann = (await self.commit(commands.Register("ann", "ann", "hash"))).user_id
        self.bob = (await self.commit(commands.Register("bob", "bob", "hash"))).user_id
        self._sessions = {user: await self.log_in(user) for user in (self.ann, self.bob)}
        self.chat = await self.new_chat()
        self.browser = await self.subscribe()
        await trio.sleep(1)

    @property
    def leader(self):
        return self.cluster.nodes[self.cluster.leader_id()]

    @property
    def statistics(self):
        return self.leader.statistics().push

    async def commit(self, write, session=0):
        if hasattr(write, "actor"):
            write = commands.WriteInSession(session or self._sessions[write.actor], write)
        reply = await self.cluster.commit(write)
        assert not isinstance(reply, commands.Rejected), reply
        return reply

    async def log_in(self, user):
        return (await self.commit(commands.LogIn(user, "hash", f"digest {next(self._numbers)}", ""))).session_id

    async def new_chat(self):
        chat = (await self.commit(commands.CreateChat(self.ann, f"t{next(self._numbers)}", "tea"))).chat_id
        await self.commit(commands.Join(self.bob, chat, "join"))
        return chat

    async def new_member(self):
        name = f"user{next(self._numbers)}"
        user = (await self.commit(commands.Register(name, name, "hash"))).user_id
        await self.commit(commands.Join(user, self.chat, "join"), await self.log_in(user))
        return user

    async def subscribe(self, host="one.invalid", session=0, user=0):
        user = user or self.bob
        browser = Browser(next(self._numbers), host)
        browser.session = session or await self.log_in(user)
        self._browsers[browser.endpoint] = browser
        command = commands.SubscribePush(user, browser.endpoint, browser.p256dh, browser.auth, SERVER_KEY.public)
        await self.commit(command, browser.session)
        return browser

    async def say(self, text, chat=0):
        """Send a text as Ann, and return its sequence number."""
        return (await self.commit(commands.Send(self.ann, chat or self.chat, f"t{next(self._numbers)}", text))).seq

    async def stored(self):
        return (await self.commit(commands.ListPushSubscriptions(commands.Page(0, 100)))).items

    async def restart_leader(self, **options):
        node_id = self.cluster.leader_id()
        await self.cluster.stop(node_id)
        self.cluster.options |= options
        await self.cluster.start(node_id)
        await self.cluster.leader()


@asynccontextmanager
async def subscribed_team(folder, nodes=1, limits=None, **options):
    (folder / "push.pem").write_bytes(PEM)
    options |= {"push_key_file": folder / "push.pem", "push_contact": CONTACT, "push_hosts": HOSTS}
    options["limits"] = replace(QUIET_LIMITS, **limits or {})
    cluster = ScriptedCluster(folder, nodes, **QUIET | options)
    team = Team(cluster)
    cluster.environment["push_transport"] = lambda: team
    async with cluster.running():
        await team.set_up()
        yield team
