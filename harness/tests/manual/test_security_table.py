"""Every cell of the table in ``docs/operations/security.md``: each secret and right is used after each event."""

from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.in_memory_api import PASSWORD, InMemoryApi, inline_environment
from telegraft.impl.chat import commands
from telegraft.impl.chat.node.data_directory import DATABASE, open_chat_directory
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.cli.backups.backup import save
from telegraft.impl.cli.backups.recover import recover
from telegraft.impl.cli.backups.restore import restore
from telegraft.impl.cli.tests.stopped_nodes import config, stopped_follower
from telegraft.impl.client.credentials import session_of
from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.tests.cleanup import closed_after_test

pytestmark = pytest.mark.long

PAGE = Path(__file__).resolve().parents[3] / "docs/operations/security.md"
NEW_PASSWORD = "quite another phrase"
CLAIM = "a secret from a node's disk"


def documented_table():
    """Return the cells by column, and then by row."""
    section = PAGE.read_text(encoding="utf-8").split("## What ends a secret or a right")[1].split("\n## ")[0]
    lines = [line for line in section.splitlines() if line.startswith("| ")]
    (_, *events), *rows = ([cell.strip() for cell in line.strip("|").replace("*", "").split("|")] for line in lines)
    return {event: {name: cells[column] for name, *cells in rows} for column, event in enumerate(events)}


class Team(InMemoryApi):
    """Ann and Bob are administrators. Bob, to whom the events happen, is in one private chat and invited to another."""

    def __init__(self, tmp_path):
        super().__init__()
        self.tmp_path = tmp_path
        self.ids = {}
        self.tokens = {}
        self.payloads = []
        apply = self.service.machine.apply

        def record_and_apply(entries):
            self.payloads += [entry.payload for entry in entries]
            return apply(entries)

        self.service.machine.apply = record_and_apply

    async def must(self, name, method, path, body=None):
        """Make a request as a user, or as nobody. In the path, a name in braces stands for that user's or chat's id."""
        answer = await self.ask(self.tokens.get(name), method, path.format_map(self.ids), body)
        assert answer.status < 300, answer.json
        return answer.json

    async def works(self, token, method, path, body=None):
        answer = await self.ask(token, method, path.format_map(self.ids), body)
        assert answer.status < 300 or answer.status in (401, 403), answer.json
        return answer.status < 300

    async def log_in(self, name):
        """Return a new session's token, or "" if the account is closed."""
        for password in (PASSWORD, NEW_PASSWORD):
            answer = await self.ask("", "POST", "/v1/sessions", {"username": name, "password": password})
            if answer.status < 300:
                return answer.json["token"]
        return ""

    async def create(self):
        for name in ("ann", "bob", "cat", "dan"):
            self.ids[name], self.tokens[name] = await self.register(name)
        for name in ("ann", "bob"):
            await self.must("ann", "PUT", f"/v1/administrators/{self.ids[name]}")
        for name in ("tea", "coffee"):
            self.ids[name] = (await self.must("ann", "POST", "/v1/chats", {"name": name, "private": True}))["chat_id"]
            await self.must("ann", "PUT", f"/v1/chats/{self.ids[name]}/invitations/{{bob}}")
        await self.must("bob", "PUT", "/v1/chats/{tea}/members/me")
        await self.must("bob", "PUT", "/v1/chats/{tea}/invitations/{cat}")

        self.tokens["session"] = await self.log_in("bob")
        for scope, chat in (("write", {}), ("backup", {}), ("webhook", {"chat_id": self.ids["tea"]})):
            made = await self.must("bob", "POST", "/v1/tokens", {"label": scope, "scope": scope, **chat})
            self.tokens[scope] = made["token"]

        self.codes = {}  # by the user whose password each sets
        for issuer, name in (("bob", "dan"), ("ann", "bob")):
            self.codes[name] = (await self.must(issuer, "POST", f"/v1/users/{self.ids[name]}/password-reset"))["code"]
        self.links = {}  # by issuer
        for name in ("ann", "bob"):
            link = await self.must(name, "POST", "/v1/join-links", {"chat_ids": [self.ids["tea"]]})
            self.links[name] = link["secret"]
        await self.service.execute(commands.OfferClaim(digest_of(CLAIM), is_requested=True), timeout_s=1)
        return self

    # --- events that are more than a request -------------------------------------------------------------------

    async def redeem(self, name):
        body = {"username": name, "code": self.codes[name], "password": NEW_PASSWORD}
        return await self.works("", "POST", "/v1/password-resets", body)

    async def restore(self, keep_tokens=False):
        node = config(self.tmp_path / "restored", 1)
        save(self._stopped_node(), self.tmp_path / "backup")
        restore(node, self.tmp_path / "backup", keep_tokens=keep_tokens)
        self._serve(node)

    async def recover(self, keep_tokens=False):
        node = self._stopped_node()
        recover([node], self.tmp_path / "backup", keep_tokens=keep_tokens)
        self._serve(node)

    def _stopped_node(self):
        node = stopped_follower(self.tmp_path, stored=0, applied=0)
        entries = [Entry(index, 1, payload) for index, payload in enumerate(self.payloads, 1)]
        with closing(open_chat_directory(RealDisk(), node, node.data_dir / DATABASE)) as opened:
            opened.wal.append(None, entries)
            opened.wal.sync()
            opened.machine.apply(entries)
        return node

    def _serve(self, node):
        self.service.machine = closed_after_test(
            open_chat_directory(RealDisk(), node, node.data_dir / DATABASE)
        ).machine
        self.app = create_app(self.service, environment=inline_environment())

    # --- uses of the secrets and rights ------------------------------------------------------------------------

    async def use_all(self):
        """Return by row whether it works. The uses that end other secrets come after theirs."""
        bob, cat = await self.log_in("bob"), await self.log_in("cat")
        return {
            "session": await self.works(self.tokens["session"], "GET", "/v1/users/me"),
            "API token": await self.works(self.tokens["write"], "GET", "/v1/users/me/chats"),
            "backup token": await self._may_back_up(),
            "membership in the chat": await self.works(bob, "GET", "/v1/chats/{tea}/messages"),
            "invitation that the user sent": await self.works(cat, "PUT", "/v1/chats/{tea}/members/me"),
            "invitation to the user": await self.works(bob, "PUT", "/v1/chats/{coffee}/members/me"),
            "join link that the user issued": bool(await self._join("eve", self.links["bob"])),
            "the chat in others' join links": await self.works(
                await self._join("fay", self.links["ann"]), "GET", "/v1/chats/{tea}/messages"
            ),
            "webhook for the chat": await self._webhook_posts_after_a_return(bob),
            "reset code that the user issued": await self.redeem("dan"),
            "reset code for the user": await self.redeem("bob"),
            "claim secret": await self.works(cat, "POST", "/v1/administrators", {"claim": CLAIM}),
        }

    async def _join(self, name, secret):
        await self.works("", "POST", "/v1/users", {"username": name, "password": PASSWORD, "join_secret": secret})
        return await self.log_in(name)

    async def _may_back_up(self):
        """Ask what a node asks before it sends a backup, of which this service has none."""
        query = commands.QueryInSession(session_of(self.tokens["backup"]), commands.MayBackUp(int(self.ids["bob"])))
        return self.service.machine.query(query) == commands.Done()

    async def _webhook_posts_after_a_return(self, bob):
        """A webhook that is only out of the chat would work again now."""
        self.tokens["ann"] = await self.log_in("ann")
        await self.must("ann", "DELETE", "/v1/chats/{tea}/bans/{bob}")
        await self.must("ann", "PUT", "/v1/chats/{tea}/invitations/{bob}")
        await self.works(bob, "PUT", "/v1/chats/{tea}/members/me")
        return await self.works("", "POST", f"/v1/webhooks/{self.tokens['webhook']}", {"text": "hello"})


def requests(*calls):
    """Return an event of requests, each given as a user, a route and perhaps a body."""

    async def event(team):
        for name, route, *body in calls:
            await team.must(name, *route.split(), *body)

    return event


LEAVE = ("bob", "DELETE /v1/chats/{tea}/members/me")
REMOVE = ("ann", "DELETE /v1/chats/{tea}/members/{bob}"), ("ann", "DELETE /v1/chats/{coffee}/members/{bob}")
BAN = ("ann", "PUT /v1/chats/{tea}/bans/{bob}"), ("ann", "PUT /v1/chats/{coffee}/bans/{bob}")
CLOSE = ("ann", "PUT /v1/users/{bob}/closed")

EVENTS = {
    ("new password", "changed"): requests(("bob", "PUT /v1/users/me/password", {"old": PASSWORD, "new": NEW_PASSWORD})),
    ("new password", "reset"): requests(("ann", "PUT /v1/users/{bob}/password", {"new": NEW_PASSWORD})),
    ("new password", "by a code"): partial(Team.redeem, name="bob"),
    ("new password", "only other sessions end"): requests(("bob", "DELETE /v1/sessions")),
    ("demotion", "by another"): requests(("ann", "DELETE /v1/administrators/{bob}")),
    ("demotion", "undone"): requests(*(("ann", f"{verb} /v1/administrators/{{bob}}") for verb in ("DELETE", "PUT"))),
    ("leaving", "and declining"): requests(LEAVE, ("bob", "DELETE /v1/users/me/invitations/{coffee}")),
    ("removal", "of a member"): requests(*REMOVE),
    ("removal", "after leaving"): requests(LEAVE, *REMOVE),
    ("ban", "of a member"): requests(*BAN),
    ("ban", "after leaving"): requests(LEAVE, *BAN),
    ("own closing", "of a member"): requests(("bob", "PUT /v1/users/me/closed", {"password": PASSWORD})),
    ("closing by an administrator", "of a member"): requests(CLOSE),
    ("closing by an administrator", "after the own"): requests(
        ("bob", "PUT /v1/users/me/closed", {"password": PASSWORD}), CLOSE
    ),
    ("closing by an administrator", "of a former member without any right"): requests(
        ("ann", "DELETE /v1/chats/{tea}/invitations/{cat}"),
        LEAVE,
        ("ann", "DELETE /v1/chats/{tea}/invitations/{bob}"),
        CLOSE,
    ),
    ("closing by an administrator", "after leaving"): requests(LEAVE, CLOSE),
    ("restore", "by default"): Team.restore,
    ("restore", "--keep-tokens"): partial(Team.restore, keep_tokens=True),
    ("recovery", "by default"): Team.recover,
    ("recovery", "--keep-tokens"): partial(Team.recover, keep_tokens=True),
}
"""By column of the table, and variant."""

STAYS_IN = {"ends": None, "ends¹": "--keep-tokens", "ends²": "only other sessions end"}
"""The variant of an event that a cell's footnote excepts."""


def test_every_column_has_an_event():
    assert list(documented_table()) == list(dict.fromkeys(column for column, _ in EVENTS))


@pytest.mark.parametrize(("column", "variant"), EVENTS)
async def test_event_ends_exactly_what_its_column_says(column, variant, tmp_path, mock_clock):
    team = await Team(tmp_path).create()
    await EVENTS[column, variant](team)

    cells = documented_table()[column]
    assert await team.use_all() == {row: cell == "stays" or STAYS_IN[cell] == variant for row, cell in cells.items()}
