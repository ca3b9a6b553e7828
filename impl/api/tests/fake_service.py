"""A fake chat service that returns scripted replies and records the commands it receives."""

from contextlib import asynccontextmanager
from types import UnionType
from typing import get_args

import msgspec
import trio

from telegraft.impl.chat import commands
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.node.service import (
    BackupView,
    ClusterView,
    ComparisonView,
    MemberHealth,
    MemberView,
    NodeStatus,
    NotDone,
)

STATUS = NodeStatus(
    cluster="test",
    node_id=2,
    run_id="first",
    incarnation=2**62 + 1,  # no number that JavaScript can hold
    membership="voter",
    role="follower",
    term=7,
    leader_id=3,
    leader_url="http://127.0.0.1:8103",
    commit_index=12,
    applied_index=11,
    last_index=13,
    configuration_index=5,
    peer="127.0.0.1:9102",
    url="http://127.0.0.1:8102",
    peers={2: "http://127.0.0.1:8102", 3: "http://127.0.0.1:8103"},
)

MESSAGE_ID = 1 << 22  # one millisecond after the epoch of ids

MESSAGES = (
    commands.Message(1, MESSAGE_ID, "create", 7, "t1", "a chat"),
    commands.Message(2, MESSAGE_ID + 1, "text", 7, "t2", "hello"),
)

REPLY = commands.TimelineItem(
    *(3, MESSAGE_ID + 2, "reply", 8, "t3", "500 boxes"),
    edited=True,
    quote=commands.Quote(2, 7, "hello", False),
    reactions=(commands.Reaction("+1", 2, (7, 8), ("+1",)),),
    about=2,
    id_ahead_ms=1,
)
TIMELINE = commands.Timeline(
    (commands.TimelineItem(2, MESSAGE_ID + 1, "text", 7, "t2", "hello"), REPLY), 5, MESSAGE_ID + 4, previous=2
)

WEBHOOK_TOKEN = token_of(44, "w" * 43)
WEBHOOK = commands.Session(44, 7, digest_of("w" * 43), "alerts", 0, 0, scope="webhook", only_chat=9)


def default_reply(command):
    """A reply of the right type for each command."""
    match command:
        case commands.CreateUser() | commands.Register():
            return commands.UserCreated(7, 1)
        case commands.CreateChat() | commands.OpenDirect():
            return commands.ChatCreated(9, 1)
        case commands.Leave():
            return commands.Unchanged(4)
        case commands.ReadMessages() | commands.ReadAround():
            return commands.Messages(MESSAGES, 5)
        case commands.ReadTimeline() | commands.FindTimelineItems():
            return TIMELINE
        case commands.ListReactions():
            return commands.ReactionEntries((commands.ReactionEntry(4, 8, "+1", True),), 5)
        case commands.ListMembers():
            return commands.Members((7, 8), 5)
        case commands.ListChats():
            return commands.Chats((commands.ChatSummary(9, "a chat", 5),), 1)
        case commands.ListOwnChats():
            return commands.OwnChats((commands.OwnChat(9, "a chat", 5, 3, 1, 0),), 1)
        case commands.ListRoles():
            return commands.Roles(7, (8,), 5)
        case commands.ListSessions():
            return commands.Sessions((commands.Session(3, 7, "a digest", "web page", 0, 0),), 1000)
        case commands.FindSession(session_id=WEBHOOK.session_id):
            return commands.Sessions((WEBHOOK,), 1000)
        case commands.FindAccount():
            return commands.Account(7, "a hash")
        case commands.LogIn() | commands.MakeToken():
            return commands.SessionOpened(3)
        case commands.ListMentions():
            return commands.FoundMessages((commands.Found(9, MESSAGES[1]),), MESSAGE_ID + 1, 2)
        case commands.FindOwnChat():
            return commands.OwnChat(9, "a chat", 5, 3, 1)
        case commands.ListOpenChats():
            return commands.OpenChats((commands.OpenChat(9, "a chat", "", True),), 2)
        case commands.ListInvitations():
            return commands.Invitations((), 2)
        case commands.ListAdministrators() | commands.ListBans() | commands.ListInvited():
            return commands.Members((7,), 2)
        case commands.FindRegistration():
            return commands.Registration(True)
        case commands.SetProfile() | commands.SetMuted():
            return commands.Granted(2)
        case commands.MoveMarker():
            return commands.MarkerMoved(4, 5)
        case commands.LookUpUsers() | commands.FindUser() | commands.ListUsers():
            return commands.Users((commands.User(8, "bob", "Bob", "<b>"),), 2)
        case commands.ReadChunk():
            return commands.Chunk(commands.File(1, "tea.txt", 3), b"tea", 5)
        case commands.CustomCommand() | commands.CustomQuery():
            return commands.CustomReply("[1]")
        case commands.ListCustomDigests():
            return commands.CustomDigests((commands.CustomDigest(7, "ab", "1"),))

    declared = commands.DECLARATIONS.get(type(command))
    if declared is None or commands.Posted in declared.replies:
        return commands.Posted(5, MESSAGE_ID, 5)
    return _example_of(declared.replies[0])


def _example_of(kind):
    if isinstance(kind, UnionType):
        return _example_of(get_args(kind)[0])
    if isinstance(kind, msgspec.StructMeta):
        return kind(*(_example_of(field.type) for field in msgspec.structs.fields(kind) if field.required))
    return 1 if kind is int else kind()


class FakeService:
    """Implements ``ChatService``."""

    def __init__(self, answer=default_reply, *, takes_s=0.0):
        self.answer = answer
        self.takes_s = takes_s
        self.current = STATUS
        self.commands = []
        self.timeouts_s = []
        self.consistencies = []

    def raises(self, error):
        def fail(command):
            raise error

        self.answer = fail

    async def execute(self, command, *, timeout_s, consistency="linearizable"):
        self.commands.append(command)
        self.consistencies.append(consistency)
        self.timeouts_s.append(timeout_s)
        if self.takes_s:
            await trio.sleep(self.takes_s)
        return self.answer(command)

    def status(self):
        return self.current


HEALTHY = MemberHealth("healthy", reachable=True)

CLUSTER = ClusterView(
    cluster="test",
    configuration_index=5,
    configuration_term=6,
    changing=False,
    leader_id=3,
    term=7,
    commit_index=12,
    last_index=13,
    members=(
        MemberView(2, 2**62 + 1, "127.0.0.1:9102", "http://127.0.0.1:8102", "voter", 11, 2, HEALTHY),
        MemberView(3, 1, "", "http://127.0.0.1:8103", "learner", 13, 0, HEALTHY),
    ),
)


class FakeBackup:
    """A snapshot of known bytes."""

    def __init__(self, content, gone_at):
        self.view = BackupView("test", 12, len(content))
        self._content = content
        self._gone_at = gone_at

    async def read(self, offset, limit_bytes):
        if self._gone_at is not None and offset >= self._gone_at:
            raise NotDone("snapshot-gone", "it is gone")
        return self._content[offset : offset + limit_bytes]


class FakeCluster:
    """Implements ``ClusterService``."""

    def __init__(self):
        self.asked = []
        self.error = None
        self.content = b"snapshot " * 100_000
        self.gone_at = None

    def _note(self, asked):
        self.asked.append(asked)
        if self.error is not None:
            raise self.error

    async def cluster(self, *, timeout_s, confirm=False):
        self._note("cluster")
        return CLUSTER

    async def reconfigure(self, expected_index, expected_term, members, voters, *, timeout_s, force=False):
        self.forced = force
        self._note((expected_index, expected_term, members, voters))
        return 15

    async def compare(self):
        return ComparisonView(12, {1: "confirmed", 2: "confirmed", 3: "diverged"})

    async def transfer(self, target, *, timeout_s):
        self._note(target)

    @asynccontextmanager
    async def backup(self, *, fresh, timeout_s):
        self._note(fresh)
        yield FakeBackup(self.content, self.gone_at)
