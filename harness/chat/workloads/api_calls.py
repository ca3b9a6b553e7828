"""Lists the calls that visitors make (``harness/chat/workloads/visitors.py``): at least one for each route of the API.

Subscriptions, cluster operations and plug-ins have workloads of their own. A new route needs a row in ``ADDED_CALLS``.
``scenarios`` then makes the call in every real run, and needs new steps only if it is always rejected there.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from io import BytesIO
from typing import Any, Final, NamedTuple

import msgspec

from telegraft.harness.chat.workloads import files, push
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import session_of
from telegraft.impl.client.options import NotificationLevel, Role
from telegraft.impl.client.requests import Request, ignore_body, request_of
from telegraft.impl.http.header_formats import TXN_HEADER
from telegraft.impl.node.service import Consistency


@dataclass(frozen=True)
class Arguments:
    """The random arguments of one call. Most name objects that exist."""

    user: int  # a visitor, possibly the caller
    username: str
    administrator: int  # like ``user``, but unknown if making it an administrator would begin to require a login
    chat: int
    seq: int
    session: int
    text: str
    word: str  # occurs in some texts
    role: Role
    flag: bool
    password: str  # the caller's, as far as it is known
    new_password: str
    txn: dict[str, Any]  # the keyword arguments for a write: sometimes a transaction id that others have used
    consistency: Consistency
    page: dict[str, Any]  # the keyword arguments for a query of a list, including ``consistency``
    limit: int
    get: Callable[[Client, str], Awaitable[None]]  # makes plain requests for a path, and checks the responses
    file: int = 1
    size: int = files.SMALL  # of that file, or of a new one
    offset: int = 0  # of a chunk or a download
    level: NotificationLevel = "all"
    link_id: int = 1
    link: str = "unknown"  # the secret of that join link


class Call(NamedTuple):
    """One way to call the API."""

    route: str
    make: Callable[[Client, Arguments], Awaitable[object]]
    shown_by: str = ""
    """The query that shows its effect, which is often made on another node just before and after."""


REVOKED: Final = "revoked"
"""As ``shown_by``: the call ends the session ``Arguments.session``, which is used before and after."""

CHAT: Final = "/v1/chats/{chat}"
MESSAGE: Final = CHAT + "/messages/{txn_id:path}"
FILE: Final = CHAT + "/files/{file}"
UPLOAD: Final = f"PUT {CHAT}/uploads/{{name:path}}"
TIMELINE: Final = f"GET {CHAT}/timeline"


async def _reset_with_code(client: Client, a: Arguments) -> None:
    """Issue a password reset code, and try to use it twice."""
    issued = await client.issue_reset_code(a.user)
    username = await _username_of(client, a)
    for _ in range(2):
        await client.redeem_reset_code(username, issued.code, a.new_password)


async def _reset_after_demotion(client: Client, a: Arguments) -> None:
    """Issue a reset code, demote its user, who may also be its issuer, and try to use the code."""
    issued = await client.issue_reset_code(a.user)
    username = await _username_of(client, a)
    await client.set_administrator(a.user, False)
    await client.redeem_reset_code(username, issued.code, a.new_password)


async def _username_of(client: Client, a: Arguments) -> str:
    """Look up the name of ``a.user``. If its account is closed, return the caller's."""
    user = await client.user(a.user)
    return user.username if user else a.username


async def _forget_own(client: Client, _: Arguments) -> object:
    """Use the route for the caller's own messages, which ``Client`` takes only if it does not know its user's id."""
    return await client._send(request_of(commands.ForgetTexts(client.user_id or 0, 0, 0)))


async def _delete_once(client: Client, a: Arguments) -> object:
    """Delete a message with a transaction id even if none was drawn, so that a repetition gets the stored response."""
    return await client.delete(a.chat, a.seq, txn_id=a.txn.get("txn_id", f"delete-{a.seq}"))


async def _post_to_webhook(client: Client, a: Arguments, token: str) -> None:
    """Post with a transaction id. The response has nothing else by which a check could find the write."""
    body = msgspec.json.encode({"text": a.text, "attachments": [{"text": a.word}], "username": a.username})
    headers = {TXN_HEADER: a.txn.get("txn_id", f"webhook-{a.seq}")}
    path = f"/v1/webhooks/{token}"
    await client._send(Request("POST", path, body, headers, None, is_write=True, decode=ignore_body, has_txn_id=True))


async def _use_webhook(client: Client, a: Arguments) -> None:
    """Create a webhook, post, retry, revoke it, and retry again."""
    token = await client.make_token(a.word, scope="webhook", chat_id=a.chat)
    await _post_to_webhook(client, a, token)
    await _post_to_webhook(client, a, token)
    await client.end_session(session_of(token))
    await _post_to_webhook(client, a, token)


def _new_content(a: Arguments) -> bytes:
    return files.content_of(f"{a.chat} {a.text}", a.size)


def _two_files(a: Arguments) -> list[tuple[str, bytes]]:
    return [(files.NAME, _new_content(a)), ("empty", b"")]


async def _begin_upload(client: Client, a: Arguments) -> object:
    txn_id = client._txn_id(a.txn.get("txn_id"))
    return await client._send(request_of(commands.BeginUpload(client._actor(), a.chat, txn_id, files.NAME, a.size)))


async def _put_chunk(client: Client, a: Arguments) -> object:
    data = files.content_of(f"{a.file} {a.word}", a.size)[a.offset : a.offset + commands.CHUNK_BYTES]
    number = a.offset // commands.CHUNK_BYTES
    return await client._send(request_of(commands.PutChunk(client._actor(), a.chat, a.file, number, data)))


async def _send_upload(client: Client, a: Arguments) -> object:
    txn_id = client._txn_id(a.txn.get("txn_id"))
    return await client._send(request_of(commands.SendFiles(client._actor(), a.chat, txn_id, "", (a.file,))))


async def _cancel_upload(client: Client, a: Arguments) -> object:
    return await client._send(request_of(commands.CancelUpload(client._actor(), a.chat, a.file)))


async def _register_by_link(client: Client, a: Arguments) -> object:
    return await client.register(a.word, a.new_password, join_link=a.link, **a.txn)


async def _retry_after_revocation(client: Client, a: Arguments) -> object:
    """Register by a link, revoke it, repeat the registration, and log in."""
    await _register_by_link(client, a)
    await client.revoke_join_link(a.link_id)
    await _register_by_link(client, a)
    return await client.log_in(a.word, a.new_password)


async def _subscribe_push(client: Client, a: Arguments) -> None:
    await client.subscribe_push(f"https://{push.HOST}/{a.word}", f"key-{a.seq}", f"secret-{a.seq}")


DRAWN_CALLS: Final[dict[str, Call]] = {
    "register": Call("POST /v1/users", lambda c, a: c.create_user(a.word, password=a.new_password, **a.txn)),
    "log_in": Call("POST /v1/sessions", lambda c, a: c.log_in(a.username, a.password, label=a.word)),
    "make_token": Call("POST /v1/tokens", lambda c, a: c.make_token(a.word, scope="write", lasts_s=a.seq)),
    "make_post_token": Call("POST /v1/tokens", lambda c, a: c.make_token(a.word, scope="post")),
    "make_webhook": Call("POST /v1/tokens", lambda c, a: c.make_token(a.word, scope="webhook", chat_id=a.chat)),
    "sessions": Call("GET /v1/sessions", lambda c, a: c.sessions(after=a.page["after"], limit=a.page["limit"])),
    "end_session": Call("DELETE /v1/sessions/{session}", lambda c, a: c.end_session(a.session), REVOKED),
    "end_other_sessions": Call("DELETE /v1/sessions", lambda c, _: c.end_other_sessions(), REVOKED),
    "set_password": Call("PUT /v1/users/me/password", lambda c, a: c.set_password(a.password, a.new_password), REVOKED),
    "reset_password": Call("PUT /v1/users/{user}/password", lambda c, a: c.reset_password(a.user, a.new_password)),
    "reset_with_code": Call("POST /v1/users/{user}/password-reset", _reset_with_code),
    "reset_after_demotion": Call("POST /v1/users/{user}/password-reset", _reset_after_demotion),
    "guess_code": Call("POST /v1/password-resets", lambda c, a: c.redeem_reset_code(a.username, a.word, a.password)),
    "close_account": Call("PUT /v1/users/me/closed", lambda c, a: c.close_account(a.password), REVOKED),
    "close_account_of": Call("PUT /v1/users/{user}/closed", lambda c, a: c.close_account_of(a.user), "users"),
    "forget_own": Call("DELETE /v1/users/me/messages", _forget_own, "search"),
    "forget": Call("DELETE /v1/users/{user}/messages", lambda c, a: c.forget_messages(a.user), "search"),
    "promote": Call("PUT /v1/administrators/{user}", lambda c, a: c.set_administrator(a.administrator)),
    "demote": Call("DELETE /v1/administrators/{user}", lambda c, a: c.set_administrator(a.user, False)),
    "claim": Call("POST /v1/administrators", lambda c, a: c.claim_administration(a.word)),
    "close_registration": Call("PUT /v1/registration/closed", lambda c, _: c.set_registration(False), "register"),
    "open_registration": Call("DELETE /v1/registration/closed", lambda c, _: c.set_registration(True), "registration"),
    "registration": Call("GET /v1/registration", lambda c, _: c.is_registration_open()),
    "administrators": Call("GET /v1/administrators", lambda c, a: c.administrators(limit=a.limit)),
    "user_directory": Call(
        "GET /v1/directory/users", lambda c, a: c.user_directory("e" if a.flag else "", limit=a.limit)
    ),
    "chat_directory": Call("GET /v1/directory/chats", lambda c, a: c.chat_directory(limit=a.limit)),
    "users": Call("GET /v1/users", lambda c, a: c.users([a.user, a.chat], consistency=a.consistency)),
    "find_user": Call("GET /v1/users", lambda c, a: c.find_user(a.username, consistency=a.consistency)),
    "me": Call("GET /v1/users/me", lambda c, a: c.me(consistency=a.consistency)),
    "user": Call("GET /v1/users/{user}", lambda c, a: a.get(c, f"/v1/users/{a.user}")),
    "set_profile": Call("PUT /v1/users/me/profile", lambda c, a: c.set_profile(name=a.word, about=a.role), "me"),
    "chats": Call("GET /v1/users/me/chats", lambda c, a: c.chats(**a.page)),
    "own_chats": Call("GET /v1/users/me/chats", lambda c, a: c.own_chats(limit=a.limit, consistency=a.consistency)),
    "mentions": Call("GET /v1/users/me/mentions", lambda c, a: c.mentions(limit=a.limit, consistency=a.consistency)),
    "search": Call("GET /v1/search", lambda c, a: c.search(a.word, limit=a.limit)),
    "create_chat": Call("POST /v1/chats", lambda c, a: c.create_chat(a.word, **a.txn), "chats"),
    "create_private": Call("POST /v1/chats", lambda c, a: c.create_chat(a.word, is_private=True, **a.txn), "chats"),
    "open_direct": Call("PUT /v1/users/{user}/chat", lambda c, a: c.open_direct(a.user, **a.txn), "own_chats"),
    "chat": Call(f"GET {CHAT}", lambda c, a: c.chat(a.chat, consistency=a.consistency)),
    "delete_chat": Call(f"DELETE {CHAT}", lambda c, a: c.delete_chat(a.chat), "read"),
    "rename": Call(f"PUT {CHAT}/name", lambda c, a: c.rename(a.chat, a.word, **a.txn), "chats"),
    "set_topic": Call(f"PUT {CHAT}/topic", lambda c, a: c.set_topic(a.chat, a.word if a.flag else "", **a.txn), "chat"),
    "make_private": Call(f"PUT {CHAT}/private", lambda c, a: c.make_private(a.chat, **a.txn), "chat_directory"),
    "invite": Call(f"PUT {CHAT}/invitations/{{user}}", lambda c, a: c.invite(a.chat, a.user, **a.txn), "invited"),
    "invited": Call(f"GET {CHAT}/invitations", lambda c, a: c.invited(a.chat, limit=a.limit)),
    "uninvite": Call(f"DELETE {CHAT}/invitations/{{user}}", lambda c, a: c.uninvite(a.chat, a.user, **a.txn)),
    "invitations": Call("GET /v1/users/me/invitations", lambda c, a: c.invitations(limit=a.limit)),
    "decline": Call("DELETE /v1/users/me/invitations/{chat}", lambda c, a: c.decline(a.chat, **a.txn), "invitations"),
    "ban": Call(f"PUT {CHAT}/bans/{{user}}", lambda c, a: c.ban(a.chat, a.user, **a.txn), "bans"),
    "unban": Call(f"DELETE {CHAT}/bans/{{user}}", lambda c, a: c.unban(a.chat, a.user, **a.txn), "bans"),
    "bans": Call(f"GET {CHAT}/bans", lambda c, a: c.bans(a.chat, limit=a.limit, consistency=a.consistency)),
    "members": Call(f"GET {CHAT}/members", lambda c, a: c.members(a.chat, **a.page)),
    "join": Call(f"PUT {CHAT}/members/me", lambda c, a: c.join(a.chat, **a.txn), "members"),
    "leave": Call(f"DELETE {CHAT}/members/me", lambda c, a: c.leave(a.chat, **a.txn), "read"),
    "remove": Call(f"DELETE {CHAT}/members/{{user}}", lambda c, a: c.remove(a.chat, a.user, **a.txn), "members"),
    "give_role": Call(f"PUT {CHAT}/members/{{user}}/role", lambda c, a: c.give_role(a.chat, a.user, a.role), "roles"),
    "roles": Call(f"GET {CHAT}/roles", lambda c, a: c.roles(a.chat, **a.page)),
    "mark_read": Call(f"PUT {CHAT}/marker", lambda c, a: c.mark_read(a.chat, a.seq), "own_chats"),
    "mute": Call(f"PUT {CHAT}/muted", lambda c, a: c.set_muted(a.chat), "chat"),
    "unmute": Call(f"DELETE {CHAT}/muted", lambda c, a: c.set_muted(a.chat, False), "own_chats"),
    "say_typing": Call(f"PUT {CHAT}/typing", lambda c, a: c.say_typing(a.chat)),
    "send": Call(f"PUT {MESSAGE}", lambda c, a: c.send(a.chat, a.text, **a.txn), "search"),
    "send_many": Call("POST /v1/messages", lambda c, a: c.send_many([(a.chat, a.text), (a.user, a.word)] * 2), "chat"),
    "reply": Call(f"PUT {MESSAGE}", lambda c, a: c.reply(a.chat, a.seq, a.text, **a.txn), "mentions"),
    "edit": Call(f"PUT {MESSAGE}", lambda c, a: c.edit(a.chat, a.seq, a.text, **a.txn), "read_around"),
    "react": Call(f"PUT {MESSAGE}", lambda c, a: c.react(a.chat, a.seq, "+", **a.txn), "timeline"),
    "delete": Call(f"DELETE {CHAT}/messages-by-seq/{{seq}}", lambda c, a: c.delete(a.chat, a.seq, **a.txn), "search"),
    "delete_once": Call(f"DELETE {CHAT}/messages-by-seq/{{seq}}", _delete_once, "search"),
    "use_webhook": Call("POST /v1/tokens", _use_webhook, "read"),
    "post_to_webhook": Call("POST /v1/webhooks/{token}", lambda c, a: _post_to_webhook(c, a, c.token or "0"), "read"),
    "read": Call(f"GET {CHAT}/messages", lambda c, a: c.read(a.chat, consistency=a.consistency)),
    "read_before": Call(f"GET {CHAT}/messages", lambda c, a: c.read(a.chat, before=a.seq + 1, limit=a.limit)),
    "read_around": Call(f"GET {CHAT}/messages", lambda c, a: c.read(a.chat, around=a.seq, limit=a.limit)),
    "timeline": Call(TIMELINE, lambda c, a: c.timeline(a.chat, limit=a.limit, consistency=a.consistency)),
    "timeline_after": Call(TIMELINE, lambda c, a: c.timeline(a.chat, after=a.seq - 1, limit=a.limit)),
    "timeline_around": Call(TIMELINE, lambda c, a: a.get(c, f"/v1/chats/{a.chat}/timeline?around={a.seq}&limit=3")),
    "timeline_items": Call(TIMELINE, lambda c, a: c.timeline(a.chat, seqs=range(a.seq + 1, a.seq + 4))),
    "reactions": Call(TIMELINE + "/{seq}/reactions", lambda c, a: c.reactions(a.chat, a.seq, limit=a.limit)),
    "poll": Call(f"GET {CHAT}/messages", lambda c, a: a.get(c, f"/v1/chats/{a.chat}/messages?limit={a.limit}")),
    "export_chat": Call(f"GET {CHAT}/export", lambda c, a: c.export_chat(a.chat, BytesIO())),
    "export_account": Call("GET /v1/users/me/export", lambda c, _: c.export_account(BytesIO())),
    "parse_markdown": Call("POST /v1/markdown", lambda c, a: c.parse_markdown([a.text, f"*{a.word}*"])),
    "status": Call("GET /v1/status", lambda c, _: c.status()),
    "metrics": Call("GET /metrics", lambda c, a: a.get(c, "/metrics")),
    "livez": Call("GET /livez", lambda c, a: a.get(c, "/livez")),
    "readyz": Call("GET /readyz", lambda c, a: a.get(c, "/readyz")),
    "openapi": Call("GET /v1/openapi.json", lambda c, a: a.get(c, "/v1/openapi.json")),
    "openapi_at_root": Call("GET /openapi.json", lambda c, a: a.get(c, "/openapi.json")),
}
"""The calls from which every seed of the simulation draws. Another row would change the plans of all seeds."""

ADDED_CALLS: Final[dict[str, Call]] = {
    "send_files": Call(f"POST {CHAT}/files", lambda c, a: c.send(a.chat, a.text, files=_two_files(a), **a.txn), "read"),
    "reply_files": Call(f"POST {CHAT}/files", lambda c, a: c.reply(a.chat, a.seq, files=_two_files(a), **a.txn)),
    "begin_upload": Call(f"POST {CHAT}/files", _begin_upload),
    "put_chunk": Call(f"PUT {FILE}/chunks/{{number}}", _put_chunk),
    "send_upload": Call(f"PUT {MESSAGE}", _send_upload, "timeline"),
    "cancel_upload": Call(f"DELETE {FILE}", _cancel_upload, "file_usage"),
    "upload_whole": Call(UPLOAD, lambda c, a: files.upload_whole(c, a.chat, _new_content(a), sends=False)),
    "send_whole": Call(
        UPLOAD, lambda c, a: files.upload_whole(c, a.chat, _new_content(a), sends=True, **a.txn), "download"
    ),
    "download": Call(f"GET {FILE}", lambda c, a: files.download_from(c, a.chat, a.file, a.offset)),
    "download_all": Call(f"GET {CHAT}/messages", lambda c, a: files.download_all(c, a.chat)),
    "file_usage": Call("GET /v1/files/usage", lambda c, _: c.file_usage()),
    "list_files": Call("GET /v1/files", lambda c, a: a.get(c, f"/v1/files?limit={a.limit}")),
    "remove_files": Call("DELETE /v1/files", lambda c, a: c.remove_files([a.file]), "download"),
    "set_notifications": Call(f"PUT {CHAT}/notifications", lambda c, a: c.set_notifications(a.chat, a.level), "chat"),
    "broadcast": Call(f"PUT {MESSAGE}", lambda c, a: c.send(a.chat, f"@all {a.word}", **a.txn), "own_chats"),
    "create_link": Call("POST /v1/join-links", lambda c, a: c.create_join_link([a.chat], label=a.word), "links"),
    "create_brief_link": Call("POST /v1/join-links", lambda c, _: c.create_join_link(lasts_s=1)),
    "links": Call("GET /v1/join-links", lambda c, _: c.join_links()),
    "revoke_link": Call("DELETE /v1/join-links/{link}", lambda c, a: c.revoke_join_link(a.link_id), "links"),
    "join_offer": Call("POST /v1/join-offers", lambda c, a: c.join_offer(a.link)),
    "register_by_link": Call("POST /v1/users", _register_by_link),
    "push_settings": Call("GET /v1/push", lambda c, _: c.push_server_key()),
    "subscribe_push": Call("PUT /v1/push/subscription", _subscribe_push),
    "unsubscribe_push": Call("DELETE /v1/push/subscription", lambda c, _: c.unsubscribe_push()),
}
"""The calls of later routes. Real runs make them like the others, and so do simulations beyond the gate's seeds."""

CALLS: Final = DRAWN_CALLS | ADDED_CALLS

ALL_CALLS: Final = CALLS | {
    "create_user": Call("POST /v1/users", lambda c, a: c.create_user(a.word, **a.txn), "find_user"),
    "retry_after_revocation": Call("POST /v1/users", _retry_after_revocation),
    "send_dozens": Call("POST /v1/messages", lambda c, a: c.send_many([(a.chat, a.word)] * 24)),
    "cluster": Call("GET /v1/cluster", lambda c, a: a.get(c, "/v1/cluster")),
}
"""Also has the calls that only ``scenarios`` make. A simulation leaves them to its workload and its operator."""

ADMINISTRATIVE: Final = (
    "close_registration",
    "open_registration",
    "promote",
    "demote",
    "reset_password",
    "reset_with_code",
    "forget",
    "close_account_of",
)
"""The calls that only an administrator may make, in an order in which all can succeed."""

THEMES: Final = (
    ("send", "reply", "edit", "search", "edit", "search", "forget_own", "search", "delete", "search", "mentions"),
    ("send", "send_many", "reply", "edit", "react", "delete", "mark_read", "own_chats", "poll", "read_around"),
    ("send", "react", "react", "reply", "edit", "timeline_items", "reactions", "delete", "forget_own", "timeline"),
    ("join", "join", "leave", "invite", "uninvite", "remove", "give_role", "make_private", "delete", "rename", "roles"),
    ("leave", "invite", "invite", "invitations", "decline", "ban", "bans", "join", "invite", "unban", "unban", "join"),
    ("close_registration", "register", "register", "register", "open_registration", "register", "promote", "demote"),
)
"""Groups of calls whose outcomes depend on each other, each in an order in which they do."""

CLOSING: Final = ("close_account", "close_account_of")
"""The calls after which a visitor can do nothing more."""

UNRECORDABLE: Final = ("register", "register_by_link", "close_account", "close_account_of", "close_registration")
"""The calls that a history cannot account for. They change the number of users, which its responses include, or make
the nodes reject new users."""
