"""The promises of ``telegraft.spec.chat.files`` hold after every command of random programs.

They compare what users were told by earlier responses with what they can read now, and use none of the rules' helpers.
"""

from collections import Counter, defaultdict
from itertools import count, product
from random import Random

import pytest

from telegraft.model_checks.mutants import Bug, injected, wrap
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import file_types, files, service, timeline
from telegraft.spec.chat.file_types import Chunk, ReadChunk

USERS = ANN, BOB, CAT = (1, 2, 3)
CHATS = (4, 5)
QUOTA_BYTES = 40
CHUNK_BYTES = 4
EVERYTHING = chat.Page(0, 1000)


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(files, "CHUNK_BYTES", CHUNK_BYTES)
    monkeypatch.setattr(files, "MAX_UPLOADS", 2)
    monkeypatch.setattr(files, "UPLOAD_LIFETIME_MS", 2 * files.STALE_UPLOAD_MS)


class Observer:
    """Runs commands, and remembers what was acknowledged."""

    def __init__(self):
        self.state = service.initial()
        self.begun = {}  # the command, by file id
        self.chunks = defaultdict(dict)  # the first acknowledged bytes, by file id and number
        self.sent = {}  # the command, by its response
        self.removed = set()
        self.outcomes = Counter()
        for user in USERS:
            self.do(chat.CreateUser("t", f"user{user}"))
        for chat_id in CHATS:
            self.do(chat.CreateChat(ANN, f"chat{chat_id}", "tea"))
        for user, chat_id in product(USERS, CHATS):
            self.do(chat.Join(user, chat_id, "join"))

    def do(self, command, step_limit=0):
        self.state, reply = service.apply(self.state, command, step_limit)
        self.outcomes[getattr(reply, "reason", type(reply).__name__)] += 1
        if isinstance(reply, chat.Rejected):
            return reply

        match command:
            case file_types.BeginUpload():
                self.begun[reply.file_id] = command
            case file_types.PutChunk():
                self.chunks[command.file_id].setdefault(command.number, command.data)
            case file_types.SendFiles():
                self.sent[reply] = command
            case file_types.RemoveFiles():
                self.removed.update(self.begun.keys() & command.file_ids)
        return reply

    def download(self, user, chat_id, file_id):
        """Return the bytes that a user can read, or None."""
        parts = []
        while isinstance(reply := self.do(ReadChunk(user, chat_id, file_id, len(parts))), Chunk):
            parts.append(reply.data)
        return b"".join(parts) if parts else None

    def files_in(self, messages):
        """Return the ids of the files that were sent with these messages, unless their text is gone."""
        intact = {message.message_id for message in messages if not chat.is_deleted(message)}
        return {each for posted, send in self.sent.items() if posted.message_id in intact for each in send.file_ids}

    def readable(self, user, chat_id):
        page = self.do(chat.ReadMessages(user, chat_id, *EVERYTHING))
        return self.files_in(getattr(page, "items", ())) - self.removed


def acknowledged_files_are_whole(observer):
    for chat_id in CHATS:
        for file_id in observer.readable(ANN, chat_id):
            uploaded = b"".join(data for _, data in sorted(observer.chunks[file_id].items()))
            assert len(uploaded) == observer.begun[file_id].size
            assert observer.download(ANN, chat_id, file_id) == uploaded


def access_follows_the_message(observer):
    for user, chat_id in product(USERS, CHATS):
        served = {each for each in observer.begun if isinstance(observer.do(ReadChunk(user, chat_id, each, 0)), Chunk)}
        assert served == observer.readable(user, chat_id)


def deletion_erases(observer):
    state = observer.state
    sent = {file_id for send in observer.sent.values() for file_id in send.file_ids}
    kept = observer.files_in(message for subject in state.chat.chats for message in subject.messages)
    for file in state.files:
        assert file.file_id not in sent - kept
        assert not (file.file_id in observer.removed and file.chunks)
        assert chat.chat_of(state.chat, file.chat_id).messages
        assert file.file_id in sent or chat.user_exists(state.chat, file.author)


def space_is_bounded(observer):
    listed = observer.do(file_types.ListFiles(ANN, EVERYTHING)).items
    usage = observer.do(file_types.FindFileUsage(ANN))
    stored_bytes = sum(len(data) for file in observer.state.files for _, data in file.chunks)
    assert usage == (len(listed), sum(file.size for file in listed))
    assert stored_bytes <= usage.used_bytes <= QUOTA_BYTES
    assert max(Counter(file.author for file in listed if not file.seq).values(), default=0) <= files.MAX_UPLOADS


def random_commands(observer, random):
    """Yield commands that mostly concern the newest files."""
    history = [file_types.ExpireUploads()]
    for txn_id in map(str, count()):
        user = author = random.choice(USERS)
        chat_id = random.choice(CHATS)
        file_id, other = random.choices(list(observer.begun)[-2:] or [0], k=2)
        if file_id and random.random() < 0.9:
            author, chat_id, *_ = observer.begun[file_id]
        seq = random.choice([posted.seq for posted in observer.sent] or [0])
        size = CHUNK_BYTES * random.choice((0, 1, 1, 2, 2, 5))
        later = (observer.state.chat.stamp_ms + files.STALE_UPLOAD_MS) << chat.TIME_SHIFT

        weighted = [
            (file_types.BeginUpload(user, random.choice(CHATS), txn_id, "tea.png", size, QUOTA_BYTES), 10),
            (file_types.PutChunk(author, chat_id, file_id, random.randrange(2), random.randbytes(CHUNK_BYTES)), 24),
            (file_types.SendFiles(author, chat_id, txn_id, "", (file_id,), random.choice((0, seq))), 14),
            (file_types.SendFiles(author, chat_id, txn_id, "look", (file_id, other)), 3),
            (file_types.CancelUpload(author, chat_id, file_id), 1),
            (file_types.RemoveFiles(ANN, (file_id,)), 1),
            (file_types.ExpireUploads(later), 1),
            (chat.SendAbout(author, chat_id, txn_id, random.choice(("edit", "delete")), seq, "tea"), 4),
            (chat.Manage(ANN, chat_id, txn_id, random.choice(("remove", "ban")), user), 1),
            (chat.Join(user, chat_id, txn_id), 1),
            (account.ForgetTexts(user, user, 0), 1),
            (account.CloseAccount(CAT, CAT, ""), 0.5),
            (account.DeleteChat(ANN, CHATS[0]), 0.5),
            (random.choice(history), 5),
        ]
        history += random.choices(*zip(*weighted, strict=True))
        yield history[-1]


def run_programs(*promises):
    outcomes = Counter()
    for seed in range(15):
        random = Random(seed)
        observer = Observer()
        commands = random_commands(observer, random)
        for _ in range(80):
            before = observer.state
            observer.do(next(commands), step_limit=random.choice((0, 2)))
            if observer.state != before:
                for promise in promises:
                    promise(observer)
        outcomes += observer.outcomes
    return outcomes


@pytest.mark.long
def test_promises_hold_in_programs_that_reach_every_outcome():
    outcomes = run_programs(acknowledged_files_are_whole, access_follows_the_message, deletion_erases, space_is_bounded)
    assert outcomes.keys() >= {*file_types.REASONS, "Chunk", "DoneInPart", "not-a-member", "unknown-chat"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("promise", "function", "wrong"),
    [
        (acknowledged_files_are_whole, "is_whole", lambda _, file: bool(file.chunks)),
        (access_follows_the_message, "query", lambda _, state, command: files.read_chunk(state, command)),
        (deletion_erases, "without_deleted", lambda _, state: state),
        (space_is_bounded, "chunk_length", lambda *_: CHUNK_BYTES),
    ],
)
def test_promise_fails_without_its_rule(promise, function, wrong):
    with injected(Bug(function, "", (wrap(files, function, wrong),))), pytest.raises(AssertionError):
        run_programs(promise)


@pytest.mark.parametrize("only_chat", [0, *CHATS])
@pytest.mark.parametrize("scope", ["read", "write", "post", "webhook"])
def test_token_has_the_rights_to_files_that_it_has_to_messages(scope, only_chat):
    observer = Observer()
    chat_id = CHATS[0]
    token = observer.do(account.MakeToken(ANN, "secret", "bot", True, only_chat, 0, scope=scope)).session_id

    def allows(request):
        return observer.do(account.InSession(token, request)) != chat.Rejected("out-of-scope", 0)

    may_reply = allows(chat.SendAbout(ANN, chat_id, "a", "reply", 1, "yes"))
    assert allows(file_types.BeginUpload(ANN, chat_id, "b", "tea.png", 1)) == may_reply
    assert allows(file_types.PutChunk(ANN, chat_id, 1, 0, b"x")) == may_reply
    assert allows(file_types.SendFiles(ANN, chat_id, "c", "", (1,))) == may_reply
    assert allows(file_types.CancelUpload(ANN, chat_id, 1)) == may_reply
    assert allows(ReadChunk(ANN, chat_id, 1, 0)) == allows(chat.ReadMessages(ANN, chat_id, 0, 1))
    assert allows(file_types.FindFileUsage(ANN)) == (scope != "webhook")
    assert not allows(file_types.ListFiles(ANN, EVERYTHING))
    assert not allows(file_types.RemoveFiles(ANN, (1,)))


def test_message_with_files_keeps_its_released_shape():
    observer = Observer()
    chat_id = CHATS[0]
    a, b = (observer.do(file_types.BeginUpload(ANN, chat_id, name, name, 0, QUOTA_BYTES)).file_id for name in "ab")
    seq, message_id, _ = observer.do(file_types.SendFiles(ANN, chat_id, "t", "", (b, a)))

    (message,) = observer.do(chat.ReadMessages(BOB, chat_id, seq - 1, 1)).items
    (item,) = observer.do(timeline.FindTimelineItems(BOB, chat_id, (seq,))).items
    assert message == (seq, message_id, "text", ANN, "t", "b\na")
    assert item == (*message, False, False, None, (), False, 0)
    assert files.files_of(observer.state, message_id) == ((b, "b", 0), (a, "a", 0))
