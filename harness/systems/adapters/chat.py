"""Telegraft's own chat, by the five functions that any system has: a chat for each key, a message for each value.

The value of a register is the newest message of its chat; a set has all of them. A run without ``--system`` asks much
more of the chat: users, rights, listeners, sessions, faults of disks. With the option ``stale-reads`` any node answers
reads from its own state, which may be old.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from importlib import metadata
from typing import Any, ClassVar

from harness.chat.cluster import SEGMENT_BYTES, format_founder, prepare_node, text
from harness.systems.system import HOST, NotDone, Site, System
from impl.client import errors
from impl.client.client import Client
from impl.client.connections import open_http, status_of
from impl.http.limits import PAGE_MAX_ITEMS
from impl.http.wire import ID_MAX
from impl.node.service import Consistency, NodeStatus
from impl.storage.identity import IDENTITY_FILE

STATUS_TIMEOUT_S = 0.5
ATTEMPT_TIMEOUT_S = 1.0
TIMEOUT_S = 2.0

MESSAGE = "text"
"""The kind of messages that users write; a chat's log also has its creation."""


class Chat(System):
    name = "chat"
    ports = ("http", "peer")
    models = ("register", "set")
    options: ClassVar[Mapping[str, str]] = {"stale-reads": "reads that any node answers from its own state: stale"}
    expected: ClassVar[Mapping[str, str]] = {"": "valid", "stale-reads": "invalid"}

    def __init__(self, model: str = "", chosen: Mapping[str, str] | None = None) -> None:
        super().__init__(model, chosen)
        self._consistency: Consistency = "stale" if self.is_on("stale-reads") else "linearizable"
        self._user = 0
        self._chats: dict[str, int] = {}  # by key

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        config = {
            "cluster": "tested",
            "peers": {
                str(node): text((HOST, (other.bind if other is site else other.advertise)["peer"]))
                for node, other in site.sites.items()
            },
            "peer_urls": {str(node): _url(other.advertise) for node, other in site.sites.items()},
        }
        http, peer = (HOST, site.bind["http"]), (HOST, site.bind["peer"])
        node = prepare_node(site.directory, site.node, http, peer, config, bug="")
        if not (node.data_dir / IDENTITY_FILE).exists():
            format_founder(node.config_path, SEGMENT_BYTES)
        return [node.command]

    async def is_whole(self, sites: Mapping[int, Site]) -> bool:
        statuses = await self._statuses(sites)
        return len(statuses) == len(sites) and len({status.leader_id for status in statuses} - {0}) == 1

    async def leader(self, sites: Mapping[int, Site]) -> int | None:
        leading = {status.term: status.node_id for status in await self._statuses(sites) if status.role == "leader"}
        return leading[max(leading)] if leading else None

    async def _statuses(self, sites: Mapping[int, Site]) -> list[NodeStatus]:
        """Those of the nodes that answer."""
        async with open_http(STATUS_TIMEOUT_S) as http:
            asked = [await status_of(http, _url(site.bind)) for site in sites.values()]
        return [status for status in asked if status is not None]

    async def set_up(self, sites: Mapping[int, Site]) -> None:
        async with Client([_url(site.bind) for site in sites.values()]) as client:
            self._user = (await client.create_user("tester")).user_id
        self._chats.clear()

    async def connect(self, site: Site) -> Client:
        client = Client(
            {site.node: _url(site.advertise)},
            user_id=self._user,
            timeout_s=TIMEOUT_S,
            attempt_timeout_s=ATTEMPT_TIMEOUT_S,
        )
        try:
            await client.status()
        except BaseException:
            await client.aclose()
            raise
        return client

    async def close(self, connection: Client) -> None:
        await connection.aclose()

    async def ask(self, connection: Client, f: str, key: str, value: Any) -> Any:
        try:
            chat = await self._chat(connection, key)
        except errors.OutcomeUnknown as error:
            raise NotDone(f"the chat may not exist yet: {error}") from error
        except errors.NotDone as error:
            raise NotDone(f"{error.reason}: {error}") from error
        try:
            if f != "read":
                await connection.send(chat, str(value))
                return None
            if self.model == "set":
                return await self._all(connection, chat)
            newest = await connection.read(chat, before=ID_MAX, limit=1, consistency=self._consistency)
        except errors.NotDone as error:
            raise NotDone(f"{error.reason}: {error}") from error
        return next((int(message.text) for message in newest.items if message.kind == MESSAGE), None)

    async def _chat(self, client: Client, key: str) -> int:
        """The chat of this key. Several clients may create it at once: with one transaction id it is created once."""
        if key not in self._chats:
            self._chats[key] = (await client.create_chat(key, txn_id=f"chat-{key}")).chat_id
        return self._chats[key]

    async def _all(self, client: Client, chat: int) -> list[int]:
        """The numbers of all messages. A log only grows, so its pages together are the log as the last one saw it."""
        found: list[int] = []
        after = 0
        while True:
            page = await client.read(chat, after=after, limit=PAGE_MAX_ITEMS, consistency=self._consistency)
            found += [int(message.text) for message in page.items if message.kind == MESSAGE]
            if len(page.items) < PAGE_MAX_ITEMS:
                return found
            after = page.items[-1].seq

    def version(self) -> str:
        return metadata.version("telegraft")


def _url(ports: Mapping[str, int]) -> str:
    return f"http://{HOST}:{ports['http']}"
