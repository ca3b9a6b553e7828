"""Data that earlier releases stored, kept in ``released/``, still opens without loss.

``format_1`` was written by commit d55c160. ``group.tar.xz``: the directories of three nodes, stopped in order, each
with a snapshot, a log and ``chat.db``; ``chat.backup`` was taken on the way. ``expected.json``: what the API answered
at the end. ``format_2`` has accounts, sessions, roles, direct chats, read markers, profiles, messages about others, and
rows of a custom state machine.

``format_2_70af380`` was written by commit 70af380. It requires logins, and adds administrators, API tokens, closed
accounts, deleted chats and texts, batches and a search index. Nodes 2 and 3 have chat operations both in a snapshot and
in the log after it. ``requests`` in ``expected.json`` are recorded HTTP responses, without ``as_of`` and error
messages. Left out: lock files, ``log.reserve-*``, and the option ``state_machine`` (``PROGRAM``).

``format_3`` was written by commit e270315c, in the same way. It adds deletions that took several steps, and two chats
that were made private with more members than one step handles, which gives them rows in ``implicit_guests``.

``format_4`` is the cluster into which commit 334882a4 restored the backup of ``format_3``, and a backup of that.

``telegraft.dev.compatibility.released_data`` has recorded the later formats, each with the commit that released it.
They add ``retries``, writes with their stored responses, and ``later_writes``, which use stored tokens, codes and
invitations. From format 10 on, ``safety_copies`` is what each node listed in its status.
"""

import hashlib
import json
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from telegraft.dev.sizes import sampled
from telegraft.harness.tests.released_folders import FOLDER, RELEASED, format_of, includes, unpack
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.chat.commands import (
    ListChats,
    ListMembers,
    ListOwnChats,
    ListSessions,
    LookUpUsers,
    Page,
    QueryInSession,
    ReadMessages,
    ReadTimeline,
)
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import FORMAT_3_USER_VERSION, FORMAT_4_USER_VERSION, Origin, open_read_only
from telegraft.impl.chat.store.derived_tables import derived
from telegraft.impl.chat.store.logical_state import ADDED_TABLES, LOGICAL_TABLES
from telegraft.impl.chat.store.migration import ADDITIONS, FORMAT_3_SCHEMA, FORMAT_5_SCHEMA, REPLACEMENTS
from telegraft.impl.chat.store.tests.files import copy_of
from telegraft.impl.cli.backups.restore import restore
from telegraft.impl.client.credentials import session_of
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask
from telegraft.impl.runtime.config import load_config
from telegraft.impl.storage.disk import RealDisk
from telegraft.model_checks.conformance.chat_lockstep import to_spec
from telegraft.spec import chat as spec
from telegraft.spec.chat import notifications, timeline

pytestmark = pytest.mark.long

PROGRAM = Path(__file__).resolve().parents[3] / "docs" / "examples" / "kv.py"
MIGRATED = [folder for folder in RELEASED if format_of(folder) < max(ADDITIONS | REPLACEMENTS)]


@pytest.fixture(params=RELEASED, ids=lambda folder: folder.name)
def released(request: pytest.FixtureRequest) -> Path:
    return request.param


class StoredCluster(ScriptedCluster):
    """The nodes of ``folder``, with their own configurations and directories; only links and time are simulated."""

    def __init__(self, folder: Path):
        super().__init__(folder.with_name("unused"), len(list(folder.iterdir())))
        self.homes = folder
        for node_id, machine in self.machines.items():
            machine.disk, machine.database_dir = RealDisk(), self.config(node_id).data_dir

    def config(self, node_id: int):
        simulated = super().config(node_id)
        addresses = {"http": simulated.http, "peer": simulated.peer, "peers": simulated.peers, "dial": simulated.peers}
        stored = load_config(self.homes / f"node-{node_id}" / "node.toml")
        return stored.model_copy(update=addresses | {"trust_user_header": True})  # the oldest have no passwords


def add_plug_in(home: Path) -> None:
    (home / "node.toml").write_text(f"state_machine = {json.dumps(str(PROGRAM))}\n" + (home / "node.toml").read_text())


async def wrong_responses(node: ChatNode, expected, requests) -> list[str]:
    """Send recorded requests, and describe the responses that differ."""
    app = create_app(node, cluster=node)
    found = []
    for request in requests:
        headers = {"Authorization": f"Bearer {expected['tokens'][request['token']]}"} if request.get("token") else {}
        if request.get("key"):
            headers["Idempotency-Key"] = request["key"]
        sent = json.dumps(request["sent"]).encode() if request.get("sent") else b""
        method = request.get("method", "GET")
        path = request["path"]
        if method == "DELETE":  # recorded at an earlier route, whose stored responses the current one must return
            path = path.replace("/messages/", "/messages-by-seq/")

        answer = await call(app, method, path, sent, user=request.get("user"), headers=headers)
        if answer.status != request["status"] or ("body" in request and not includes(answer.json, request["body"])):
            found.append(f"{request}: {answer.status} {answer.body}")
        elif "sha256" in request and hashlib.sha256(answer.body).hexdigest() != request["sha256"]:
            found.append(f"{request}: other bytes")
    return found


def retried_and_new_message(expected) -> list[dict]:
    """Return two requests that the data of any format allows: a retry of a stored message, and the next message."""
    chat_id, chat = next(iter(expected["chats"].items()))
    user_id = chat["members"][0]
    name = next(name for name, known_id in expected["users"].items() if known_id == user_id)
    caller = {"token": name} if expected.get("login_required") else {"user": str(user_id)}
    own_texts = [message for message in chat["messages"] if message[2:4] == ["text", user_id] and message[5]]
    seq, _, _, _, txn_id, text = own_texts[0]

    request = caller | {"method": "PUT", "sent": {"text": text}, "status": 201}
    return [
        request | {"path": f"/v1/chats/{chat_id}/messages/{txn_id}", "body": {"seq": seq}},
        request | {"path": f"/v1/chats/{chat_id}/messages/new", "body": {"seq": len(chat["messages"]) + 1}},
    ]


async def wrong_notifications(query, user: spec.User) -> list[str]:
    """Describe the chats of a user whose notifications differ from what the rule gives for their stored messages."""
    found = []
    for own in (await query(ListOwnChats(user.user_id, Page(0, 100)))).items:
        messages = ()
        while len(messages) < own.as_of:
            messages += (await query(ReadMessages(user.user_id, own.chat_id, len(messages), 250))).items
        bots = tuple((message.seq, message.bot) for message in messages if message.bot)
        subject = spec.Chat(own.chat_id, "", to_spec(messages), frozenset({user.user_id}), bots=bots)
        subject = subject._replace(owner=0 if own.user_id else user.user_id)  # only a direct chat has none

        seqs = [message.seq for message in notifications.notifying(subject, user, own.notify, own.read)]
        newest = [own.last_notification.seq] if own.last_notification else []
        if (own.notifications, newest) != (min(len(seqs), 100), seqs[-1:]):
            found.append(f"{seqs} notify {user.username}, unlike in {own}")
    return found


async def differences(node: ChatNode, expected) -> list[str]:
    """Return the differences between this node's responses and ``expected.json``."""

    async def query(question):
        if expected.get("login_required"):
            name = next(name for name, user_id in expected["users"].items() if user_id == question.actor)
            question = QueryInSession(session_of(expected["tokens"][name]), question)
        return await ask(node, question)

    found = []
    for chat_id, wanted in expected["chats"].items():
        chat, reader = int(chat_id), wanted["members"][0]
        messages = await query(ReadMessages(reader, chat, 0, 250))
        told = [[m.seq, m.message_id, m.kind, m.author, m.txn_id, m.text] for m in messages.items]
        names = {one.chat_id: one.name for one in (await query(ListChats(reader))).items}
        members = (await query(ListMembers(reader, chat))).user_ids
        if (told, names[chat], list(members)) != (wanted["messages"], wanted["name"], wanted["members"]):
            found.append(f"chat {chat}: {told[-1]}, {names[chat]}, {members}")
        subject = spec.Chat(chat, "", to_spec(messages.items), frozenset())
        shown = to_spec(await query(ReadTimeline(reader, chat, "after", 0, 250)))
        if shown != timeline.timeline_of(subject, reader, timeline.item_seqs(subject)):
            found.append(f"the timeline of chat {chat}: {shown}")
    for name in ("ann", "bob", "cid"):
        found += await wrong_notifications(query, spec.User(expected["users"][name], name))
    for name, sessions in expected.get("sessions", {}).items():
        living = (await query(ListSessions(expected["users"][name]))).items
        if [[session.session_id, session.label] for session in living] != sessions:
            found.append(f"the sessions of {name}: {living}")
    for name, chats in expected.get("own_chats", {}).items():
        mine = (await query(ListOwnChats(expected["users"][name], Page(0, 100)))).items
        if [[one.chat_id, one.name, one.read, one.mentions, one.topic, one.user_id] for one in mine] != chats:
            found.append(f"the chats of {name}: {mine}")
    if people := expected.get("people"):
        known = (await query(LookUpUsers(people[0][0], tuple(user_id for user_id, *_ in people)))).items
        if [[user.user_id, user.username, user.name, user.about] for user in known] != people:
            found.append(f"the users: {known}")
    return found + await wrong_responses(node, expected, expected.get("requests", ()))


async def test_released_data_directories_serve_reads_retries_and_new_writes(
    released: Path, tmp_path: Path, virtual_clock
):
    expected = json.loads((released / "expected.json").read_text())
    unpack(released / "group.tar.xz", tmp_path)
    if "retries" in expected:  # they include commands of the plug-in
        for home in (tmp_path / "group").iterdir():
            add_plug_in(home)

    async with StoredCluster(tmp_path / "group").running() as group:
        leader = await group.leader()
        assert await wrong_responses(leader, expected, expected.get("retries", ())) == []
        for node in group.nodes.values():
            assert await differences(node, expected) == []
        for node_id, copies in expected.get("safety_copies", {}).items():
            status = {"token": "ann", "path": "/v1/status", "status": 200, "body": {"safety_copies": copies}}
            assert await wrong_responses(group.nodes[int(node_id)], expected, [status]) == []

        assert await wrong_responses(leader, expected, retried_and_new_message(expected)) == []
        assert await differences(leader, expected | {"requests": []}), "the comparison notices one more message"
        assert await wrong_responses(leader, expected, expected.get("later_writes", ())) == []
        await group.settled()
        assert len(set(group.digests().values())) == 1

    with closing(sqlite3.connect(group.config(1).data_dir / "chat.db")) as state:
        rows = {key: json.loads(value) for key, value in state.execute("SELECT key, value FROM custom_rows")}
    assert rows == expected.get("rows", {})


async def test_the_log_replays_to_the_stored_state(released: Path, tmp_path: Path, virtual_clock):
    """Node 2 rebuilds its database. Every row must equal those that the release wrote for the other nodes."""
    unpack(released / "group.tar.xz", tmp_path)
    home = tmp_path / "group" / "node-2"
    (home / "data" / "chat.db").unlink()
    add_plug_in(home)
    async with StoredCluster(tmp_path / "group").running() as group:
        await group.settled()
        assert len(set(group.digests().values())) == 1


@pytest.mark.parametrize(
    ("name", "version"), [("format_3", FORMAT_3_USER_VERSION), ("format_4", FORMAT_4_USER_VERSION)]
)
def test_a_database_opens_with_all_rows_and_stays_in_its_format(name: str, version: int, tmp_path: Path):
    unpack(FOLDER / name / "group.tar.xz", tmp_path)
    path = tmp_path / "group" / "node-1" / "data" / "chat.db"
    with open_read_only(path) as connection:
        origin = Origin(*connection.execute("SELECT cluster, group_number, incarnation FROM origin").fetchone())
        assert connection.execute("SELECT count(*) FROM implicit_guests").fetchone() == (2,)
        stored = {row for row in connection.iterdump() if not row.startswith('INSERT INTO "follows"')}  # is rebuilt
    with capture_logs() as events, closing(ChatStateMachine.open(path, origin)) as machine:
        assert set(machine.database.conn.iterdump()) >= stored
        is_open = "SELECT chat_id FROM chats EXCEPT SELECT chat_id FROM private_chats"
        listed = machine.database.conn.execute("SELECT chat_id FROM open_chats").fetchall()
        assert listed == machine.database.conn.execute(is_open).fetchall() != []
        assert machine.database.conn.execute("PRAGMA user_version").fetchone() == (version,)
    created = [event.get("creating") for event in events]
    assert created == [name for later in (5, 6, 9, 10, 12, 13) for name in (*ADDITIONS[later], None)]


@sampled("format_1", "format_7")
@pytest.mark.parametrize("released", MIGRATED, ids=lambda folder: folder.name)
def test_the_migration_can_be_interrupted_at_any_statement(released: Path, tmp_path: Path):
    """The files are copied before each statement, as a crash would leave them. Every copy opens with the same state,
    and with the schema of a new database."""
    unpack(released / "group.tar.xz", tmp_path)
    path = tmp_path / "group" / "node-1" / "data" / "chat.db"
    with open_read_only(path) as connection:
        origin = Origin(*connection.execute("SELECT cluster, group_number, incarnation FROM origin").fetchone())
    copies: list[Path] = []

    def crash(statement: str) -> None:
        if statement.startswith(
            ("COMMIT", "ALTER", "UPDATE", "DELETE", "DROP", "CREATE INDEX leavable", "PRAGMA wal_check")
        ):
            copies.append(copy_of(path, tmp_path / f"crash-{len(copies)}"))

    def connect(*arguments, **options) -> sqlite3.Connection:
        connection = sqlite3.connect(*arguments, **options)
        connection.set_trace_callback(crash)
        return connection

    def contents(machine: ChatStateMachine):
        with closing(machine):
            names = {name for (name,) in machine.database.conn.execute("SELECT name FROM sqlite_schema")}
            assert names >= FORMAT_3_SCHEMA.keys() | FORMAT_5_SCHEMA.keys()
            tables = (
                machine.database.conn.execute(f"SELECT * FROM {one}").fetchall()
                for one in ("members", "open_chats", *derived.TABLES)
            )
            return machine.digest(), *tables

    with capture_logs() as events:
        migrated = ChatStateMachine.open(path, origin, connect=connect)
        assert migrated.database.conn.execute("PRAGMA temp_store_directory").fetchall() == [(str(path.parent),)]
        wanted = contents(migrated)
        assert contents(ChatStateMachine.open(path, origin)) == wanted
    schemas = [schema for number, schema in ADDITIONS.items() if number > format_of(released)]
    if format_of(released) in (6, 7):  # they have the older triggers for reactions
        schemas.insert(0, REPLACEMENTS[8])
    steps = [step for schema in schemas for step in (*schema, None)]
    assert [event.get("creating") for event in events] == steps
    assert len(copies) > 2 * sum(map(bool, steps))
    for copy in copies:
        assert contents(ChatStateMachine.open(copy, origin)) == wanted


def restore_released(released: Path, tmp_path: Path, *, keep_tokens: bool):
    """Restore a backup as a cluster of one node, and return the content of ``expected.json``."""
    home = tmp_path / "group" / "node-1"
    home.mkdir(parents=True)
    config = 'cluster = "again"\nnode_id = 1\ndata_dir = "data"\nhttp = "127.0.0.1:1"\npeer = "127.0.0.1:2"\n'
    (home / "node.toml").write_text(config)
    expected = json.loads((released / "expected.json").read_text())
    header = restore(load_config(home / "node.toml"), released / "chat.backup", keep_tokens=keep_tokens)
    assert header.base.index == expected["backup_index"]
    return expected


@sampled("format_2_70af380", "format_7", max(RELEASED, key=format_of).name)
async def test_restore_of_a_released_backup_ends_its_tokens_and_changes_nothing_else(
    released: Path, tmp_path: Path, virtual_clock
):
    def rows_by_table(folder: Path):
        with open_read_only(folder / "group" / "node-1" / "data" / "chat.db") as connection:
            return {one.name: connection.execute(one.select, {"horizon_ms": 0}).fetchall() for one in tables}

    tables = (*LOGICAL_TABLES, *ADDED_TABLES)
    restore_released(released, tmp_path / "kept", keep_tokens=True)
    expected = restore_released(released, tmp_path, keep_tokens=False)
    ended = ("sessions", "programs", "narrow_scopes", "backup_tokens", "push_subscriptions")
    assert rows_by_table(tmp_path) == rows_by_table(tmp_path / "kept") | {name: [] for name in ended}

    requests = [{"token": name, "path": "/v1/users/me", "status": 401} for name in expected.get("tokens", ())]
    async with StoredCluster(tmp_path / "group").running() as group:
        assert await wrong_responses(await group.leader(), expected, requests) == []


async def test_released_backup_is_restored(released: Path, tmp_path: Path, virtual_clock):
    expected = restore_released(released, tmp_path, keep_tokens=True)
    for chat in expected["chats"].values():
        chat["messages"] = [message for message in chat["messages"] if not message[5].startswith("last")]
    async with StoredCluster(tmp_path / "group").running() as group:
        leader = await group.leader()
        assert await differences(leader, expected) == []

        by_link = [write for write in expected.get("later_writes", ()) if "join_secret" in (write["sent"] or ())]
        assert await wrong_responses(leader, expected, [write | {"status": 403} for write in by_link]) == []
