"""Builds response bodies from chat replies and node state.

Frequent responses are encoded directly as bytes, because models take several times as long and block other requests.
"""

from collections.abc import Awaitable, Callable, Iterable
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

import msgspec

from telegraft.impl.api.schemas.responses import (
    Activity,
    Cluster,
    ClusterHealth,
    Invitation,
    JoinLink,
    MemberState,
    ReactionEntry,
    SentUpload,
    SessionItem,
    Status,
    StoredFile,
    Upload,
    UserItem,
)
from telegraft.impl.chat import commands
from telegraft.impl.chat.snowflake import EPOCH_MS, unix_ms
from telegraft.impl.chat.text import CLEANERS, clean_line, clean_paragraph
from telegraft.impl.node.service import ClusterView, MemberView, NodeStatus, cluster_status
from telegraft.impl.runtime.steps import join_in_steps

PAGE_CACHE_SIZE = 256
"""Size of the cache of encoded pages. The state machine returns the same tuple to all readers of a page, so the tuple's
identity is the key."""

CACHED_PAGE_MAX_BYTES = 64 * 1024
"""The largest page to cache, which limits the cache to 16 MiB."""

ITEM_CACHE_SIZE = 4096
"""Size of the caches of encoded messages, timeline items, users and chats, which clients read again and again."""

ITEM_CACHE_BYTES = 2 * 1024 * 1024
"""The size of the encodings in one of those caches. The items themselves take up to four times as much."""

MESSAGE_CACHE_BYTES = 8 * 1024 * 1024
"""The same for messages: enough for a page of the longest texts."""

TIMESTAMP_CACHE_SIZE = 1024
"""Size of the cache of formatted timestamps. The messages on a page often share a few seconds."""


_json = msgspec.json.Encoder().encode

_pages: dict[int, tuple[commands.Messages, bytes]] = {}
"""Keyed by ``id()`` of the message tuple. The entry keeps the tuple alive, so its id cannot be reused."""


class _ItemCache(dict[Any, bytes]):
    """Immutable items and their encodings. Unlike ``lru_cache``, it limits their size too. A full cache is cleared."""

    def __init__(self, encode: Callable[[Any], bytes], max_bytes: int) -> None:
        self._encode = encode
        self._max_bytes = max_bytes
        self._size_bytes = 0

    def __missing__(self, item: Any) -> bytes:
        encoded = self._encode(item)
        self._size_bytes += len(encoded)
        if len(self) >= ITEM_CACHE_SIZE or self._size_bytes > self._max_bytes:
            self.clear()
            self._size_bytes = len(encoded)
        self[item] = encoded
        return encoded


def _cached[Item](encode: Callable[[Item], bytes], max_bytes: int = ITEM_CACHE_BYTES) -> Callable[[Item], bytes]:
    return _ItemCache(encode, max_bytes).__getitem__


def _listed(chat: commands.ChatSummary | commands.OwnChat) -> dict[str, Any]:
    """Return a chat's fields in the schema ``ListedChat``. Earlier releases stored any text as a name or a topic."""
    fields = {"chat_id": str(chat.chat_id), "name": clean_line(chat.name), "as_of": chat.as_of}
    if chat.topic and (topic := clean_paragraph(chat.topic)):
        fields["topic"] = topic
    if chat.user_id:
        fields["user_id"] = str(chat.user_id)
    return fields


def listed_chat(chat: commands.ChatSummary) -> bytes:
    """Encode one chat of a complete list as JSON (schema ``ListedChat``)."""
    return _json(_listed(chat))


def listed_id(user_id: int) -> bytes:
    return b'"%d"' % user_id


def optional_id(number: int | None) -> bytes:
    return listed_id(number) if number else b"null"


@_cached
def own_chat(chat: commands.OwnChat) -> bytes:
    """Encode a chat as JSON (schema ``OwnChat``)."""
    fields = _listed(chat)
    fields["read"] = chat.read
    fields["unread"] = chat.unread
    fields["mentions"] = chat.mentions
    fields["private"] = chat.private
    fields["muted"] = chat.muted
    if chat.last_activity:
        fields["last_activity"] = _activity(chat.last_activity)
    fields["notify"] = chat.notify
    fields["notifications"] = chat.notifications
    fields["last_notification"] = _activity(chat.last_notification) if chat.last_notification else None
    if chat.first_addressed:
        fields["first_addressed"] = chat.first_addressed
    return _json(fields)


class _Activity(msgspec.Struct, omit_defaults=True, gc=False):
    seq: int
    message_id: str
    sent_at: str
    id_ahead_ms: int = 0


def _activity(item: commands.Activity) -> _Activity:
    return _Activity(item.seq, str(item.message_id), sent_at(item.message_id, item.id_ahead_ms), item.id_ahead_ms)


def own_chat_page(chats: Iterable[commands.OwnChat], as_of: int, cursor: str | None) -> bytes:
    """Encode a page of chats as JSON (schema ``ChatPage``)."""
    return b'{"items":[%b],"as_of":%d,"next":%b}' % (b",".join(map(own_chat, chats)), as_of, _json(cursor))


def marker(reply: commands.MarkerMoved) -> bytes:
    """Encode a read marker as JSON (schema ``Marker``)."""
    return b'{"read":%d,"as_of":%d}' % (reply.read, reply.as_of)


@_cached
def timeline_item(item: commands.TimelineItem) -> bytes:
    """Encode one item of a timeline as JSON (schema ``TimelineItem``)."""
    fields = msgspec.structs.asdict(item)
    fields["message_id"] = str(item.message_id)
    fields["author"] = str(item.author)
    fields["sent_at"] = sent_at(item.message_id, item.id_ahead_ms)

    if item.reactions:
        fields["reactions"] = [
            msgspec.structs.asdict(reaction) | {"users": [*map(str, reaction.users)]} for reaction in item.reactions
        ]
    if item.kind in CLEANERS:  # earlier releases stored any text
        fields["text"] = CLEANERS[item.kind](item.text)
    if item.quote is not None:
        fields["quote"] = msgspec.structs.asdict(item.quote) | {"author": str(item.quote.author)}
        if not item.quote.bot:
            del fields["quote"]["bot"]
    if not item.bot:
        del fields["bot"]
    if not item.about:
        del fields["about"]
    if not item.id_ahead_ms:
        del fields["id_ahead_ms"]
    if item.files:
        fields["files"] = _attached(item.files)
    else:
        del fields["files"]
    return _json(fields)


def timeline_page(reply: commands.Timeline, step_items: int) -> Awaitable[bytes]:
    """Encode a page of a timeline as JSON (schema ``Timeline``)."""
    previous = _json(reply.previous or None)
    following = _json(reply.next or None)
    ending = b'],"as_of":%d,"position":"%d","previous":%b,"next":%b}'
    ending %= (reply.as_of, reply.position, previous, following)
    return join_in_steps(b'{"items":[', map(timeline_item, reply.items), ending, step_items)


def _attached(files: Iterable[commands.File]) -> list[dict[str, Any]]:
    """Return each file's fields in the schema ``AttachedFile``."""
    return [{"file_id": str(file.file_id), "name": file.name, "size": file.size} for file in files]


def upload(command: commands.BeginUpload, reply: commands.UploadBegun) -> Upload:
    return Upload(
        file_id=str(reply.file_id),
        name=command.name,
        size=command.size,
        chunk_bytes=commands.CHUNK_BYTES,
        as_of=reply.as_of,
    )


def sent_upload(file: Upload, reply: commands.Posted) -> SentUpload:
    fields: dict[str, Any] = dict(file) | {"as_of": reply.as_of}
    return SentUpload(**fields, seq=reply.seq, message_id=str(reply.message_id))


def stored_file(file: commands.StoredFile) -> StoredFile:
    ids: dict[str, Any] = {"file_id": str(file.file_id), "chat_id": str(file.chat_id), "author": str(file.author)}
    return StoredFile(**msgspec.structs.asdict(file) | ids, created_at=sent_at(file.file_id, file.id_ahead_ms))


def reaction_entry(entry: commands.ReactionEntry) -> ReactionEntry:
    return ReactionEntry(seq=entry.seq, author=str(entry.author), text=entry.text, active=entry.active)


def user_item(user: commands.User) -> UserItem:
    fields: dict[str, Any] = msgspec.structs.asdict(user) | {"user_id": str(user.user_id)}
    return UserItem(**fields)


@_cached
def _listed_user(user: commands.User) -> bytes:
    return user_item(user).model_dump_json().encode()


def user_list(reply: commands.Users) -> bytes:
    """Encode users as JSON (schema ``UserList``)."""
    return b'{"items":[%b],"as_of":%d}' % (b",".join(map(_listed_user, reply.items)), reply.as_of)


def invitation(pending: commands.Invitation) -> Invitation:
    notification = None
    if pending.notification:
        notification = Activity(**msgspec.structs.asdict(_activity(pending.notification)))
    return Invitation(
        chat_id=str(pending.chat_id),
        name=pending.name,
        private=pending.private,
        invited_by=str(pending.invited_by),
        notification=notification,
    )


def session_item(session: commands.Session, now_ms: int, current_id: int) -> SessionItem:
    """Describe a session at the log time ``now_ms``, to the caller whose session has the id ``current_id``."""
    return SessionItem(
        session_id=str(session.session_id),
        label=session.label,
        is_this=session.session_id == current_id,
        idle_s=(now_ms - session.used_ms) // 1000,
        scope=session.scope or "all",
        chat_id=str(session.only_chat) if session.only_chat else None,
        ends_in_s=(session.ends_ms - now_ms) // 1000 if session.ends_ms else None,
    )


def join_link(link: commands.JoinLink) -> JoinLink:
    return JoinLink(
        link_id=str(link.link_id),
        issuer=str(link.issuer),
        label=link.label,
        chat_ids=tuple(map(str, link.chat_ids)),
        expires_at=timestamp(EPOCH_MS + link.ends_ms),
        uses=link.uses,
    )


class _Sent(msgspec.Struct, gc=False):
    seq: int
    message_id: str
    as_of: int


def sent(reply: commands.Posted) -> bytes:
    """Encode the JSON response to a sent message (schema ``Sent``)."""
    return _json(_Sent(reply.seq, f"{reply.message_id}", reply.as_of))


def sent_batch(outcomes: Iterable[bytes]) -> bytes:
    """Encode the JSON response to a batch of messages (schema ``SentBatch``) from already encoded outcomes."""
    return b'{"outcomes":[%b]}' % b",".join(outcomes)


def sent_batch_item(reply: commands.Posted) -> bytes:
    """Encode the outcome of one successfully sent message of a batch as JSON (schema ``SentOfBatch``)."""
    return b'{"status":201,"seq":%d,"message_id":"%d","as_of":%d}' % (reply.seq, reply.message_id, reply.as_of)


async def message_page(reply: commands.Messages) -> bytes:
    """Encode a page of one chat's messages as JSON (schema ``MessagePage``)."""
    # The state machine gives all readers of a page the same tuple, so the tuple's identity is the cache key.
    cached = _pages.get(id(reply.items))
    if cached is not None:
        cached_reply, cached_page = cached
        if cached_reply.items is reply.items and cached_reply.as_of == reply.as_of:
            return cached_page

    last_seq = reply.items[-1].seq if reply.items else 0
    cursor = b"%d" % last_seq if 0 < last_seq < reply.as_of else b"null"
    ending = b'],"as_of":%d,"next":%b}' % (reply.as_of, cursor)
    page = await join_in_steps(b'{"items":[', map(_message_item, reply.items), ending)

    if len(page) <= CACHED_PAGE_MAX_BYTES:
        if len(_pages) >= PAGE_CACHE_SIZE:
            _pages.clear()
        _pages[id(reply.items)] = reply, page
    return page


def event(chat_id: int, message: commands.Message) -> bytes:
    """Encode a message together with its chat id as JSON (schema ``Event``)."""
    return b'{"chat_id":"%d",%b' % (chat_id, _message_item(message)[1:])  # without the item's opening brace


def exported_message(chat_id: int, message: commands.Message) -> bytes:
    """Encode a message like ``event``, and add the ``path`` from which each of its files can be downloaded."""
    encoded = event(chat_id, message)
    if not message.files:
        return encoded

    fields = msgspec.json.decode(encoded)
    for file in fields["files"]:
        file["path"] = f"/v1/chats/{chat_id}/files/{file['file_id']}"
    return _json(fields)


def event_page(events: Iterable[bytes], position: int, more: bool) -> bytes:
    """Encode a page of new messages for a subscriber as JSON (schema ``News``) from already encoded events."""
    return b'{"items":[%b],"position":"%d","more":%b}' % (b",".join(events), position, _json(more))


async def found_page(reply: commands.FoundMessages) -> bytes:
    """Encode a page of search results or mentions as JSON (schema ``FoundPage``)."""
    items = (event(found.chat_id, found.message) for found in reply.items)
    cursor = optional_id(reply.next)
    return await join_in_steps(b'{"items":[', items, b'],"as_of":%d,"next":%b}' % (reply.as_of, cursor))


def _encode_message(message: commands.Message) -> bytes:
    """Encode one message as JSON (schema ``MessageItem``)."""
    text = message.text
    about = b""
    # A message that refers to another is stored as "<sequence number> <text>".
    if message.kind in commands.ABOUT:
        number, _, text = text.partition(" ")
        about = b'"about":%b,' % number.encode("ascii")
    if message.kind in CLEANERS:  # earlier releases stored any text
        text = CLEANERS[message.kind](text)

    optional = b',"id_ahead_ms":%d' % message.id_ahead_ms if message.id_ahead_ms else b""
    if message.files:
        optional += b',"files":%b' % _json(_attached(message.files))
    if message.bot:
        optional += b',"bot":%b' % _json(message.bot)
    return b'{"seq":%d,"message_id":"%d","kind":%b,%b"author":"%d","txn_id":%b,"text":%b,"sent_at":"%b"%b}' % (
        message.seq,
        message.message_id,
        _json(message.kind),
        about,
        message.author,
        _json(message.txn_id),
        _json(text),
        sent_at(message.message_id, message.id_ahead_ms).encode("ascii"),
        optional,
    )


_message_item = _cached(_encode_message, MESSAGE_CACHE_BYTES)


def sent_at(message_id: int, id_ahead_ms: int = 0) -> str:
    """Format the time at which a Snowflake id was assigned as RFC 3339, in UTC with milliseconds."""
    return timestamp(unix_ms(message_id) - id_ahead_ms)


def timestamp(time_ms: int) -> str:
    """Format a Unix time as RFC 3339, in UTC with milliseconds."""
    second, millisecond = divmod(time_ms, 1000)
    return f"{_second(second)}.{millisecond:03}Z"


@lru_cache(TIMESTAMP_CACHE_SIZE)
def _second(unix_s: int) -> str:
    return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%dT%H:%M:%S")


def status(node: NodeStatus) -> Status:
    fields: dict[str, Any] = msgspec.structs.asdict(node) | {"comparison": msgspec.to_builtins(node.comparison)}
    fields["safety_copies"] = msgspec.to_builtins(node.safety_copies)
    fields |= {"incarnation": str(node.incarnation), "epoch": str(node.epoch)}
    return Status(**fields)


def cluster(view: ClusterView) -> Cluster:
    fields: dict[str, Any] = msgspec.structs.asdict(view) | {"members": tuple(map(_member, view.members))}
    return Cluster(**fields)


def cluster_health(view: ClusterView) -> ClusterHealth:
    states = [(member.role, member.health.public_state) for member in view.members]
    verdict = cluster_status(states, changing=view.changing)
    return ClusterHealth(**dict(cluster(view)), status=verdict)


def _member(member: MemberView) -> MemberState:
    fields: dict[str, Any] = msgspec.structs.asdict(member) | {"incarnation": str(member.incarnation)}
    health = msgspec.to_builtins(fields.pop("health")) | {"state": member.health.public_state}
    del health["is_out_of_service"]  # the state shows it
    return MemberState(**fields, **health)
