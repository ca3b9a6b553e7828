"""Every route does bounded work per turn of the event loop and per hold of the state machine.

A real node is filled with data and gets the most expensive requests of each route, once for each of ``SIZES``. None of
the counts (``work_meter``) may grow with the size. ``fill`` must create ``size`` of whatever a route reads or changes.
A route that takes or returns a list needs a case in ``chat_cases``. Any other gets its minimal request by default.
"""

import json
import math
from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from itertools import cycle, islice, product
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest
import trio

from telegraft.dev.sizes import sized
from telegraft.harness.chat.workloads.websocket_client import Socket
from telegraft.harness.cluster.network.ports import free_ports
from telegraft.impl.api import openapi
from telegraft.impl.api.auth.passwords import Passwords
from telegraft.impl.api.schemas import response_builders
from telegraft.impl.api.tests.minimal_requests import minimal_request
from telegraft.impl.api.tests.subscription_server import Events
from telegraft.impl.api.tests.work_meter import Meter
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands.batch_entry import can_batch
from telegraft.impl.chat.node import large_queries
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.push.settings import PushSettings
from telegraft.impl.chat.push.tests.browsers import HOSTS, SERVER_KEY, Browser
from telegraft.impl.chat.rules import dispatch, erasure, user_views
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.store.unread import MAX_SEGMENTS
from telegraft.impl.chat.subscriptions import presence
from telegraft.impl.cli.node.init import format_node
from telegraft.impl.cli.node.node_process import NodeServer
from telegraft.impl.http import limits
from telegraft.impl.http.header_formats import ID_MAX, read_token, token_of
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.threads import disk_io
from telegraft.impl.runtime import event_loop, steps
from telegraft.impl.runtime.config import NodeConfig, parse_address
from telegraft.impl.runtime.limits import Limits

SIZES = (260, sized(1300, 2600))
"""The smaller one fills a page, and exceeds the steps of ``LIMITS``. At the larger one, one call per item exceeds
``GROWTH`` and ``NOISE``."""

LIMITS = Limits(
    request_timeout_s=60.0,
    long_wait_s=60.0,
    max_wait_s=60.0,
    max_query_instructions=800,
    max_items_in_place=100,
    max_buffered_responses=1,  # otherwise the commit timer decides how many entries' rows are written at once
    step_units=50,
    encode_batch=20,
    fan_out_batch=40,
    wake_batch=40,
    catch_up_rows=110,
    catch_up_chats=20,
    skip_events=200,
)

GROWTH, NOISE = 1.5, 800
"""A count may grow by this factor, as a binary search does, plus the work of background tasks in the same turn."""

KEY_VALUE_STORE = Path(__file__).resolve().parents[3] / "docs/examples/kv.py"
PASSWORD = "plum-orbit-kettle-47"
HINT = "give the route its most expensive request in chat_cases of impl/api/tests/test_bounded_work.py"
CHUNK = bytes(commands.CHUNK_BYTES)
PAGE = f"limit={limits.PAGE_MAX_ITEMS}"


class Case(NamedTuple):
    """A request, or a function that uses a stream."""

    route: str  # as in the OpenAPI description
    target: str  # the path and the query
    body: object = None
    caller: str = "ann"
    status: int = 0  # 0: any success
    is_large: bool = False  # the result or the effect grows with the data, so the total work may
    use: Callable[..., Awaitable[None]] | None = None
    is_default: bool = False


# --- the data --------------------------------------------------------------------------------------------------------


async def write_all(node, writes):
    """Apply the writes in order. Unlike with ``execute_many``, those for one chat do not wait for a sync each."""
    remaining, replies = iter(writes), []
    while batch := [*islice(remaining, 200)]:
        if can_batch(batch):
            replies += await node.execute_many(batch, timeout_s=60)
        else:
            pending = [node.raft.writes.submit(write, trio.current_time() + 60, None) for write in batch]
            replies += [await write.outcome() for write in pending]
    assert not [reply for reply in replies if isinstance(reply, commands.Rejected | Exception)]
    return replies


async def log_in(node, user, hashed):
    secret = str(user).ljust(43, "s")
    (opened,) = await write_all(node, [commands.LogIn(user, hashed, digest_of(secret), "")])
    return token_of(opened.session_id, secret)


async def fill_files(node, size, owner, chat, crowd):
    """Give each of the crowd a sent file and an upload, and the owner a file that grows with ``size``."""
    write = partial(write_all, node)
    begun = await write(commands.BeginUpload(user, chat, "sent", "tea.txt", 0) for user in crowd)
    sent = [reply.file_id for reply in begun]
    await write(commands.SendFiles(user, chat, "file", "", (file,)) for user, file in zip(crowd, sent, strict=True))
    await write(commands.BeginUpload(user, chat, "unsent", "tea.txt", 1) for user in crowd)

    chunks = 2 + size // 100
    begun = await write(commands.BeginUpload(owner, chat, f"u{n}", "tea.bin", chunks * len(CHUNK)) for n in range(4))
    large, complete, canceled, empty = (reply.file_id for reply in begun)
    for file, number in product((large, complete, canceled), range(chunks)):
        await node.execute(commands.PutChunk(owner, chat, file, number, CHUNK), timeout_s=60)
    await write([commands.SendFiles(owner, chat, "large", "", (large,))])
    return SimpleNamespace(sent=sent, large=large, complete=complete, canceled=canceled, empty=empty, chunks=chunks)


async def fill(node, size, hashed):
    """Create ``size`` of everything, and return the ids and tokens that the cases need.

    Ann and Bob share many small chats and one ``big`` chat, which the ``crowd`` has joined and moderates. Cid is in
    that chat and in many direct chats. Dan is in one quiet chat, and Eve, the administrator, in none.
    """
    write, numbers = partial(write_all, node), range(size)
    names = ["ann", "bob", "cid", "dan", "eve", *(f"user{n}" for n in numbers)]
    ids = [reply.user_id for reply in await write(commands.CreateUser("t", name) for name in names)]
    ann, bob, cid, dan, eve, *crowd = ids
    created = await write(commands.CreateChat(ann, f"c{n}", "tea") for n in range(size + 2))
    big, quiet, *chats = [reply.chat_id for reply in created]
    await write(commands.Join(bob, chat, "join") for chat in (big, *chats))
    await write([commands.Join(dan, quiet, "join"), *(commands.Join(user, big, "join") for user in (cid, *crowd))])
    await write(commands.Manage(ann, big, f"role{user}", "moderator", user) for user in crowd)
    await write(commands.OpenDirect(cid, f"open{user}", user) for user in crowd)
    files = await fill_files(node, size, ann, big, crowd)
    (edited,) = await write([commands.Send(ann, big, "edited", "first version")])
    await write(commands.SendAbout(ann, big, f"edit{n}", "edit", edited.seq, "tea") for n in numbers)
    await write(commands.SendAbout(cid, big, f"reply{n}", "reply", edited.seq, "tea @ann @cid") for n in numbers)
    await write(commands.SendAbout(user, big, "like", "react", edited.seq, "+1") for user in crowd)
    await write(commands.SendAbout(cid, big, f"react{n}", "react", edited.seq, f"{n}") for n in numbers)
    await write(commands.Send(bob, chat, "hello", "tea @ann") for chat in chats)
    await write(commands.MoveMarker(ann, chat, 1) for chat in chats)
    await write(commands.MoveMarker(user, big, 1) for user in crowd)
    await write(commands.SetMuted(ann, chat, True) for chat in chats)
    await write(commands.Invite(ann, chat, "invite", dan) for chat in chats)
    await write(commands.Manage(ann, quiet, f"ban{user}", "ban", user) for user in crowd)
    *_, last = await write(commands.Send(dan, quiet, f"last{n}", "tea") for n in range(3))

    await write(commands.SetPassword(user, "", hashed) for user in ids)
    await write(commands.LogIn(user, hashed, f"{n}", "") for n, user in enumerate((*crowd, *[ann, bob, cid] * 45)))
    await write(commands.MakeToken(user, f"token{n}", "bot", False, 0, 0) for n, user in enumerate([ann, bob] * 45))
    users = dict(zip(names[:5], ids, strict=False))
    tokens = {name: await log_in(node, user, hashed) for name, user in users.items()}
    (webhook,) = await write([commands.MakeToken(ann, digest_of("w" * 43), "alerts", True, big, 0, scope="webhook")])
    tokens["webhook"] = token_of(webhook.session_id, "w" * 43)
    (spare,) = await write([commands.LogIn(ann, hashed, "spare", "")])
    for user in crowd:
        subscriber = node.subscriptions.subscribe(user, position=ID_MAX, only_chat=big)
        await subscriber.read()
    linked = (big, *chats[1 : commands.MAX_LINK_CHATS])
    await write(commands.Join(crowd[1], chat, "join") for chat in linked)
    tokens["issuer"] = await log_in(node, crowd[1], hashed)
    await write([commands.SetAdministrator(eve, eve, True)])
    await write([commands.WriteInSession(read_token(tokens["eve"])[0], commands.SetRegistration(eve, True))])
    issue = commands.IssueResetCode(eve, crowd[0], digest_of("code"))
    await write([commands.WriteInSession(read_token(tokens["eve"])[0], issue)])
    await write([commands.WriteInSession(read_token(tokens["eve"])[0], commands.SetAdministrator(eve, crowd[1], True))])
    secrets = [digest_of(f"link{n}") for n in range(min(size, commands.MAX_JOIN_LINKS - 1))]
    links = (commands.CreateJoinLink(crowd[1], secret, "", linked, commands.MAX_LINK_MS) for secret in secrets)
    link, *_ = await write(commands.WriteInSession(read_token(tokens["issuer"])[0], create) for create in links)
    places = {"big": big, "quiet": quiet, "chats": chats, "edited": edited.seq, "recent": last.message_id - 1}
    places |= {"linked": linked, "link": link.link_id}
    return SimpleNamespace(
        **users, **places, files=files, crowd=crowd, tokens=tokens, session=spare.session_id, last_seq=last.seq
    )


async def fill_plugin(node, size, hashed):
    """Create ``size`` rows, and as many digests."""
    await write_all(node, (commands.CustomCommand(0, f"{n}", f'{{"put":"{n}","value":1}}') for n in range(size)))
    (ann,) = await write_all(node, [commands.Register("t", "ann", hashed)])
    return SimpleNamespace(tokens={"ann": await log_in(node, ann.user_id, hashed)})


# --- the cases -------------------------------------------------------------------------------------------------------


def case(route, query="", body=None, **options):
    """Return the case for a route, with the options that name its path parameters filled in."""
    path = route.partition(" ")[2]
    values = {name: options.pop(name) for name in [*options] if f"{{{name}}}" in path}
    return Case(route, path.format(**values) + (f"?{query}" if query else ""), body, **options)


def read_events_until(wanted):
    async def use(stream, target, token):
        events = Events(stream)
        assert await events.listen(target, 0, Authorization=f"Bearer {token}") == 200
        while (await events.next())[0] != wanted:
            pass

    return use


def use_socket(request, field):
    """Send one frame, and read until 300 items of ``field`` have arrived. Sending while catching up would make the
    counts depend on timing, because a hold may have both a batch of entries and a query."""

    async def use(stream, target, token):
        socket, received = Socket(stream), 0
        await socket.open(0, target, token=token)
        await socket.send_json(request)
        while received < 300:
            received += len(json.loads(await socket.receive_text()).get(field, ()))

    return use


def route_of(operation):
    return f"{operation.method} {openapi.template(operation.path)}"


def has_fixed_size(operation):
    """Return whether an operation has no list, stream or option, so that all of its requests cost about the same."""
    if not operation.responses or set(operation.query_names) - {"consistency"}:
        return False
    models = filter(None, (operation.request, *operation.responses))
    return not any('"array"' in json.dumps(model.model_json_schema()) for model in models)


def default_cases(data, listed):
    """Return a case for each route of fixed size that is not listed: Ann's request about the busiest message."""
    routes = {one.route for one in listed}
    cases = []
    for operation in openapi.OPERATIONS:
        if route_of(operation) not in routes and has_fixed_size(operation):
            target, body, _ = minimal_request(operation, data.crowd[-1], data.big, data.edited)
            cases.append(Case(route_of(operation), target, json.loads(body or "null"), is_default=True))
    return cases


def chat_cases(data, config):
    """Return the cases in the order in which they run: reads, other writes, the default cases, then deletions."""
    big, user, other = {"chat": data.big}, data.crowd[-1], data.crowd[-2]
    mentions = " ".join(f"@user{n}" for n in range(50))
    longest = mentions.ljust(limits.TEXT_MAX_CHARACTERS, "!")
    new_password, member = {"new": PASSWORD[::-1]}, {"node_id": 1, "incarnation": "1", "peer": config.peer}
    files = data.files
    credit = {"credits": limits.CREDITS_MAX}

    def batch(name):
        chats = islice(cycle([data.big, *data.chats[:100]]), limits.BATCH_MAX_MESSAGES)
        messages = [{"chat_id": str(c), "txn_id": f"{name}{n}", "text": mentions[:150]} for n, c in enumerate(chats)]
        return {"messages": messages}

    reads_and_writes = [
        *(case(f"GET {path}") for path in ("/livez", "/readyz", "/metrics", "/v1/status")),
        case("GET /openapi.json"),
        case("GET /v1/openapi.json"),
        case("GET /v1/sessions"),
        case("GET /v1/users", "ids=" + ",".join(map(str, data.crowd[: limits.PAGE_MAX_ITEMS]))),
        case("GET /v1/users", "username=user99"),
        case("GET /v1/directory/users", f"prefix=user&after=user1&{PAGE}"),
        case("GET /v1/directory/users", "prefix=bo"),
        case("GET /v1/directory/chats", PAGE),
        case("GET /v1/directory/chats", f"after={data.chats[-2]}"),  # only direct chats follow the last open one
        case("GET /v1/administrators", PAGE),
        case("GET /v1/users/me/invitations", PAGE, caller="dan"),
        case("GET /v1/chats/{chat}/bans", PAGE, caller="dan", chat=data.quiet),
        case("GET /v1/chats/{chat}/invitations", PAGE, caller="dan", chat=data.quiet),
        case("GET /v1/users/me/chats", is_large=True),
        case("GET /v1/users/me/chats", PAGE),
        case("GET /v1/users/me/mentions", PAGE),
        case("GET /v1/users/me/mentions", PAGE, caller="cid"),
        case("GET /v1/chats/{chat}", **big),
        case("GET /v1/chats/{chat}", caller="cid", **big),
        case("GET /v1/chats/{chat}/members", is_large=True, **big),
        case("GET /v1/chats/{chat}/members", PAGE, **big),
        case("GET /v1/chats/{chat}/roles", is_large=True, **big),
        case("GET /v1/chats/{chat}/roles", PAGE, **big),
        case("GET /v1/chats/{chat}/messages", PAGE, **big),
        case("GET /v1/chats/{chat}/messages", f"before={ID_MAX}&{PAGE}", **big),
        case("GET /v1/chats/{chat}/messages", f"around={data.edited + 125}&{PAGE}", **big),
        case("GET /v1/chats/{chat}/messages", caller="dan", status=403, **big),
        case("GET /v1/chats/{chat}/timeline", PAGE, **big),
        case("GET /v1/chats/{chat}/timeline", f"around={data.edited}&{PAGE}", **big),
        case("GET /v1/chats/{chat}/timeline", "seqs=" + ",".join(str(data.edited + n) for n in range(250)), **big),
        case("GET /v1/chats/{chat}/timeline/{seq}/reactions", PAGE, seq=data.edited, **big),
        case("GET /v1/search", f"text=tea&{PAGE}", is_large=True),
        case("POST /v1/markdown", "", {"texts": ["*tea*"] * 10 + ["*_" * 2000]}),
        case("GET /v1/sync", "since=0"),
        case("GET /v1/sync", "since=0", caller="dan"),  # few chats, from far back
        case("GET /v1/sync", f"since={data.recent}"),  # many chats, little news
        case("GET /v1/sync", f"since={data.bob}", caller="cid", is_large=True),  # many chats, news among much else
        case("GET /v1/sync", f"since=0&chat={data.big}", caller="cid"),
        case("GET /v1/sync", "wait=1", is_large=True),
        case("GET /v1/events", "since=0", use=read_events_until("gap"), caller="cid", is_large=True),
        case("GET /v1/events", "people=true", use=read_events_until("people"), is_large=True),
        case("GET /v1/socket", "since=0&people=true", use=use_socket(credit, "items"), is_large=True),
        case("GET /v1/socket", f"chat={data.big}", use=use_socket(batch("socket"), "outcomes")),
        case("PUT /v1/chats/{chat}/typing", **big),
        case("GET /v1/users/me/export", is_large=True),
        case("GET /v1/chats/{chat}/export", is_large=True, **big),
        case("GET /v1/cluster", caller="eve"),
        case("GET /v1/cluster/health"),
        case("GET /v1/cluster/snapshot", "fresh=true", caller="eve"),
        case("POST /v1/cluster/comparisons", caller="eve"),
        case("POST /v1/cluster/transfer", "", {"target": 0}, caller="eve", status=409),
        case(
            "POST /v1/cluster/changes",
            body={"expected_index": 0, "expected_term": 0, "members": [member], "voters": [1]},
            caller="eve",
        ),
        case("POST /v1/users", "", {"username": "fay", "password": PASSWORD}),
        case("POST /v1/join-links", "", {"chat_ids": [*map(str, data.linked)]}, caller="issuer"),
        case("GET /v1/join-links", caller="eve"),
        case("POST /v1/join-offers", "", {"secret": "link0"}),
        case("POST /v1/users", "", {"username": "gus", "password": PASSWORD, "join_secret": "link0"}),
        case("DELETE /v1/join-links/{link}", link=data.link, caller="eve"),
        case("POST /v1/sessions", "", {"username": "ann", "password": PASSWORD}),
        case("PUT /v1/push/subscription", "", Browser(1).to_json()),
        case("POST /v1/tokens", "", {"label": "bot"}),
        case("PUT /v1/users/me/profile", "", {"name": "Ann", "about": "!" * limits.ABOUT_MAX_CHARACTERS}),
        case("POST /v1/administrators", "", {"claim": "used up"}, status=403),
        case("PUT /v1/administrators/{user}", user=user, caller="eve"),
        case("DELETE /v1/administrators/{user}", user=user, caller="eve"),
        case("POST /v1/users/{user}/password-reset", user=user, caller="eve"),
        case("POST /v1/password-resets", "", {"username": "user0", "code": "code", "password": PASSWORD}),
        case("PUT /v1/registration/closed", caller="eve"),
        case("DELETE /v1/registration/closed", caller="eve"),
        case("POST /v1/chats", "", {"name": "tea", "private": True}),
        case("PUT /v1/users/{user}/chat", user=data.bob, caller="cid"),
        case("PUT /v1/chats/{chat}/messages/{txn_id}", "", {"text": longest}, txn_id="long", **big),
        case(
            "PUT /v1/chats/{chat}/messages/{txn_id}",
            body={"text": longest, "kind": "edit", "about": data.edited},
            txn_id="again",
            **big,
        ),
        case(
            "PUT /v1/chats/{chat}/messages/{txn_id}",
            body={"text": "+1", "kind": "react", "about": data.edited},
            txn_id="like",
            **big,
        ),
        case("POST /v1/chats/{chat}/files", "", {"name": "\u200d!" * 2000, "size": 2**20}, **big),
        case("PUT /v1/chats/{chat}/files/{file}/chunks/{number}", "", CHUNK, file=files.empty, number=1, **big),
        case("PUT /v1/chats/{chat}/messages/{txn_id}", "", {"files": [str(files.complete)]}, txn_id="files", **big),
        case("PUT /v1/chats/{chat}/uploads/{name}", "send=true", CHUNK * files.chunks, name="a", is_large=True, **big),
        case("GET /v1/chats/{chat}/files/{file}", file=files.large, is_large=True, **big),
        case("GET /v1/files", PAGE, caller="eve"),
        case("POST /v1/messages", "", batch("post")),
        case("PUT /v1/chats/{chat}/marker", "", {"read": data.edited}, **big),
        case("DELETE /v1/chats/{chat}/muted", **big),
        case("PUT /v1/chats/{chat}/muted", **big),
        case("PUT /v1/chats/{chat}/topic", "", {"topic": "!" * limits.CHAT_TOPIC_MAX_CHARACTERS}, **big),
        case("PUT /v1/chats/{chat}/private", **big),
        case("PUT /v1/chats/{chat}/invitations/{user}", user=data.eve, **big),
        case("DELETE /v1/chats/{chat}/invitations/{user}", user=data.eve, **big),
        case("DELETE /v1/users/me/invitations/{chat}", caller="dan", chat=data.chats[0]),
        case("PUT /v1/chats/{chat}/bans/{user}", user=data.crowd[-3], **big),
        case("DELETE /v1/chats/{chat}/bans/{user}", user=data.crowd[-3], **big),
        case("DELETE /v1/chats/{chat}/members/me", caller="cid", **big),
        case("PUT /v1/chats/{chat}/invitations/{user}", user=data.cid, **big),
        case("PUT /v1/chats/{chat}/members/me", caller="cid", **big),
        case("DELETE /v1/chats/{chat}/members/{user}", user=other, **big),
        case("POST /v1/webhooks/{token}", "", {"text": longest * 30}, token=data.tokens["webhook"]),
    ]
    deletions = [
        case("DELETE /v1/chats/{chat}/files/{file}", file=files.canceled, is_large=True, **big),
        case("DELETE /v1/files", "ids=" + ",".join(map(str, files.sent[: commands.MAX_REMOVALS])), caller="eve"),
        case("DELETE /v1/chats/{chat}/messages-by-seq/{seq}", caller="dan", chat=data.quiet, seq=data.last_seq),
        case("DELETE /v1/chats/{chat}/messages-by-seq/{seq}", seq=data.edited, is_large=True, **big),
        case("PUT /v1/chats/{chat}/members/{user}/role", "", {"role": "owner"}, user=data.bob, **big),
        case("DELETE /v1/sessions/{session}", session=data.session),
        case("DELETE /v1/sessions"),
        case("PUT /v1/users/me/password", "", {"old": PASSWORD, **new_password}, caller="bob"),
        case("DELETE /v1/users/me/messages", caller="bob", is_large=True),
        case("DELETE /v1/users/me/messages", caller="dan"),
        case("DELETE /v1/users/{user}/messages", user=data.cid, caller="eve", is_large=True),
        case("PUT /v1/users/{user}/password", "", new_password, user=data.cid, caller="eve"),
        case("PUT /v1/users/me/closed", "", {"password": PASSWORD}, is_large=True),
        case("PUT /v1/users/{user}/closed", user=data.cid, caller="eve", is_large=True),
        case("DELETE /v1/chats/{chat}", caller="bob", is_large=True, **big),
    ]
    listed = [*reads_and_writes, *deletions, *plugin_cases(data, config)]
    return [*reads_and_writes, *default_cases(data, listed), *deletions]


def plugin_cases(_data, _config):
    value = "!" * (limits.BODY_MAX_BYTES - 100)
    return [
        case("POST /v1/state-machine/commands", "", {"command": {"put": "7", "value": value}}),
        case("POST /v1/state-machine/queries", "", {"query": {"get": "7"}}),
        case("GET /v1/state-machine/digests", is_large=True),
        case("GET /v1/state-machine/digests", PAGE),
    ]


# --- measuring -------------------------------------------------------------------------------------------------------


class NodeWithPushRoutes(ChatNode):
    """Accepts push subscriptions, but sends nothing."""

    def __init__(self, config, environment):
        super().__init__(config, environment)
        self.push_settings = PushSettings(SERVER_KEY, HOSTS)


@asynccontextmanager
async def running_node(folder, environment, **options):
    http, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    options |= {"user_writes_per_s": 0, "trust_user_header": True}
    config = NodeConfig(cluster="work", node_id=1, data_dir=folder, http=http, peer=peer, **options)
    format_node(config, join=False)
    server = NodeServer(config, environment, NodeWithPushRoutes)
    event_loop.install()
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run)
        await server.node.raft.driver.leader_known.wait()
        yield server.node
        nursery.cancel_scope.cancel()


async def send(one, address, token):
    """Run a case as a client."""
    async with await trio.open_tcp_stream(*parse_address(address)) as stream:
        if one.use is not None:
            return await one.use(stream, one.target, token)
        body = b"" if one.body is None else one.body
        if not isinstance(body, bytes):
            body = json.dumps(body).encode()
        headers = {"Host": address} | ({"Authorization": f"Bearer {token}"} if token else {})
        answer = await PlainClient(stream).ask(request_bytes(one.route.split()[0], one.target, body, **headers))
        is_expected = answer.status == one.status if one.status else answer.status < 300
        assert is_expected, f"{one.route} was answered with {answer.body}: {HINT}"
        return None


async def settle(node, subscribers):
    """Wait for the work that a request has left behind: commits, deliveries, purges and ending subscriptions."""
    dispatcher = node.subscriptions
    await node.raft.applier.between_batches(lambda machine: machine.commit())
    while len(dispatcher._subscribers) > subscribers or dispatcher._pending or dispatcher.is_dispatching:
        await trio.sleep(0.005)
    while dispatcher._unfollowed or node.raft.applier._futures or node.raft.machine.needs_purge:
        await trio.sleep(0.005)


async def measure(folder, meter, size, fill, cases_of, **options):
    """Return each case with its counts."""
    environment = Environment(connect_database=meter.connect, worker=meter.worker, password_cost=(1, 8), limits=LIMITS)
    async with running_node(folder, environment, **options) as node:
        data = await fill(node, size, await Passwords(environment).hashed(PASSWORD))
        meter.watch(node.raft.machine.database.conn)
        subscribers, found = node.subscriptions.statistics().subscribers, []
        for one in cases_of(data, node.config):
            await settle(node, subscribers)
            node.raft.machine.cache.forget_pages()  # earlier cases have cached a greater share of the smaller data
            for cached in (response_builders._message_item, response_builders.timeline_item):
                cached.__self__.clear()
            meter.take()
            with meter.counting("turn"):
                await trio.to_thread.run_sync(trio.run, send, one, node.config.http, data.tokens.get(one.caller))
                await settle(node, subscribers)
            found.append((one, meter.take()))
    return found


@pytest.fixture
def growth(tmp_path, monkeypatch):
    """Return a function that runs cases at both sizes, and returns the counts that grow."""
    meter, query_reader = Meter(), large_queries.query_reader

    def watched(reader, query):
        meter.watch(reader)
        with meter.counting(None):
            return query_reader(reader, query)

    monkeypatch.setattr(large_queries, "query_reader", watched)
    monkeypatch.setattr(disk_io, "HANGS_AFTER_S", math.inf)  # a slow sync would move work from turns to holds
    # The loop also ends a turn by the clock. Under load, that would lower the counts of some runs and not of others.
    monkeypatch.setattr(event_loop, "URGENT_INTERVAL_S", math.inf)
    monkeypatch.setattr(event_loop, "READ_TURN_S", math.inf)
    monkeypatch.setattr(steps, "MAX_ENTRY_PAUSE_S", 0.0)  # the profiler looks like congestion
    monkeypatch.setattr(presence, "ROUND_S", 0.05)
    monkeypatch.setattr(erasure, "MAX_FORGOTTEN_MEMBERSHIPS", 50)  # a step size that ``Limits`` does not have
    with_few_segments = user_views.SELECT_OWN_CHATS.replace(f"+ {MAX_SEGMENTS}", "+ 4")  # and another
    monkeypatch.setattr(user_views, "SELECT_OWN_CHATS", with_few_segments)

    def run(fill, cases_of, **options):
        folders = {size: tmp_path / f"{cases_of.__name__}-{size}" for size in SIZES}
        small, large = (trio.run(partial(measure, folders[n], meter, n, fill, cases_of, **options)) for n in SIZES)
        assert all(counts["calls per turn"] for _, counts in small)
        return [
            f"{one.route.split()[0]} {one.target[:80]} as {one.caller}: {name} grow from {before[name]} to {count}"
            for (one, before), (_, after) in zip(small, large, strict=True)
            for name, count in sorted(after.items())
            if count > GROWTH * before[name] + NOISE and not (one.is_large and name == "instructions in total")
        ]

    return run


def test_every_route_has_a_case_and_the_default_cases_succeed(tmp_path):
    async def run_default_cases():
        async with running_node(tmp_path, Environment(password_cost=(1, 8), limits=LIMITS)) as node:
            data = await fill(node, 3, "hash")
            cases = chat_cases(data, node.config) + plugin_cases(data, node.config)
            for one in cases:
                if one.is_default:
                    await send(one, node.config.http, data.tokens[one.caller])
        return {one.route for one in cases}

    paths = json.loads(openapi.document())["paths"]
    routes = {f"{method.upper()} {path}" for path in paths for method in paths[path]}
    assert trio.run(run_default_cases) == routes, HINT


@pytest.mark.long
def test_no_route_works_longer_at_a_time_on_more_data(growth):
    problems = growth(fill, chat_cases) + growth(fill_plugin, plugin_cases, state_machine=KEY_VALUE_STORE)
    assert not problems, "\n".join(problems)


async def fill_users(node, size, _hashed):
    await write_all(node, (commands.CreateUser("t", f"user{n}") for n in range(size)))
    return SimpleNamespace(tokens={})


@pytest.mark.long
def test_an_injected_scan_is_found(growth, monkeypatch):
    def scanning(state, _query):
        state.database.conn.execute("SELECT username FROM users").fetchall()
        return commands.Users((), 0)

    def cases(*_):
        return [case("GET /v1/users", "username=ann"), case("GET /v1/users", "ids=" + ",".join(["1"] * 200))]

    monkeypatch.setitem(dispatch.HANDLERS, commands.FindUser, scanning)
    monkeypatch.setitem(dispatch.HANDLERS, commands.LookUpUsers, scanning)
    monkeypatch.setattr(dispatch, "NEED_ACTOR", ())
    problems = "\n".join(growth(fill_users, cases))
    for name in ("instructions per turn", "rows per turn", "instructions in total"):
        assert f"username=ann as ann: {name} grow" in problems
    assert "instructions per hold grow" in problems, "the long lookup runs on the state machine's thread"
