"""Uses the features of a chat cluster of format 5 or later over HTTP, and returns what later releases must answer.

Nodes 2 and 3 end with each feature both in a snapshot and in the log after it. Node 1's snapshot is the backup.
"""

import hashlib
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from telegraft.dev.compatibility.released_data.cluster import NODES, POLL_S, TIMEOUT_S, Cluster
from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.chat.secrets import CLAIM_FILE, CLAIM_REQUEST_FILE
from telegraft.impl.http.header_formats import SNAPSHOT_INDEX_HEADER
from telegraft.impl.storage.initialization import STATE_FILE
from telegraft.impl.storage.repair.safety_copies import COPIES_FOLDER, KEEP_FILE

PASSWORD = "only for recorded data"
REGULARS = ("ann", "bob", "cid")
CONCURRENT_MESSAGES = 12
LARGE_FILE = b"\xef\xbb\xbf" + bytes(range(256)) * (CHUNK_BYTES // 256)
"""Has a byte order mark, and two chunks."""

LINK_LASTS_S = 30 * 24 * 60 * 60
"""Must reach past the fixed date at which simulated clusters start."""


class Recording:
    """Calls a cluster in the name of its users, and collects requests with their expected responses."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.users: dict[str, int] = {}
        self.tokens: dict[str, str] = {}
        self.reads: list[tuple[str, str]] = []  # tokens and paths, to request at the end
        self.downloads: list[dict[str, Any]] = []
        self.retries: list[dict[str, Any]] = []
        self.later_writes: list[dict[str, Any]] = []

    def headers(self, token: str) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.tokens[token]}"} if token else {}

    def call(self, token: str, route: str, sent: object = None, *, key: str = "", status: int = 0) -> Any:
        """Return the body of a response, which must have ``status`` or else be a success."""
        method, path = route.split()
        headers = self.headers(token) | ({"Idempotency-Key": key} if key else {})
        response = self.cluster.request(1, method, path, json=sent, headers=headers)
        is_expected = response.status_code == status if status else response.is_success
        if not is_expected:
            raise RuntimeError(f"{route} as {token!r} got {response.status_code}: {response.text}")

        body = response.json()
        if not response.is_success:
            body = {"type": body["type"]}  # the wording may change
        if key or (method == "PUT" and "/messages/" in path):
            request = {"token": token, "method": method, "path": path, "sent": sent, "key": key}
            self.retries.append(request | {"status": response.status_code, "body": body})
        return body

    def write(self, token: str, route: str, sent: object = None, *, status: int = 0) -> Any:
        """Make a call with a transaction id."""
        return self.call(token, route, sent, key=f"key-{len(self.retries)}", status=status)

    def later(self, token: str, route: str, sent: object = None, *, status: int) -> None:
        """Leave a write for a later release."""
        method, path = route.split()
        self.later_writes.append({"token": token, "method": method, "path": path, "sent": sent, "status": status})

    def upload(self, token: str, chat: str, name: str, content: bytes, *, missing_bytes: int = 0) -> str:
        """Upload a file, or its first chunks, to the chat with this path. Return its id."""
        begun = self.write(token, f"POST {chat}/files", {"name": name, "size": len(content) + missing_bytes})
        for number, offset in enumerate(range(0, len(content), CHUNK_BYTES)):
            path = f"{chat}/files/{begun['file_id']}/chunks/{number}"
            chunk = content[offset : offset + CHUNK_BYTES]
            self.cluster.request(1, "PUT", path, content=chunk, headers=self.headers(token)).raise_for_status()
        return str(begun["file_id"])

    def register(self, name: str) -> int:
        login = {"username": name, "password": PASSWORD}
        self.users[name] = int(self.call("", "POST /v1/users", login)["user_id"])
        self.tokens[name] = self.call("", "POST /v1/sessions", login)["token"]
        return self.users[name]

    def open_chat(self, name: str) -> str:
        """Create a chat of all regulars, and return its id."""
        chat_id: str = self.write("ann", "POST /v1/chats", {"name": name})["chat_id"]
        for user in REGULARS[1:]:
            self.write(user, f"PUT /v1/chats/{chat_id}/members/me")
        return chat_id


def _conversation(api: Recording, phase: str) -> None:
    chat = f"/v1/chats/{api.open_chat(f'garden 🌱 {phase}')}"
    seq = api.call("ann", f"PUT {chat}/messages/text", {"text": "Säen wir heute, @bob?"})["seq"]
    api.call("bob", f"PUT {chat}/messages/reply", {"kind": "reply", "about": seq, "text": "12 beans"})
    api.call("ann", f"PUT {chat}/messages/edit", {"kind": "edit", "about": seq, "text": "Säen wir morgen, @bob?"})
    for user in ("bob", "cid"):
        reaction = api.call(user, f"PUT {chat}/messages/react", {"kind": "react", "about": seq, "text": "👍"})
    api.write("cid", f"DELETE {chat}/messages-by-seq/{reaction['seq']}")

    api.write("ann", f"PUT {chat}/topic", {"topic": "sowing"})
    api.write("cid", f"PUT {chat}/topic", {"topic": "weeding"}, status=403)
    api.write("ann", f"PUT {chat}/members/{api.users['cid']}/role", {"role": "moderator"})
    api.call("cid", f"PUT {chat}/marker", {"read": seq})
    api.call("bob", f"PUT {chat}/muted")
    api.call("bob", "PUT /v1/users/me/profile", {"name": "Bob", "about": phase})

    api.reads += [("bob", chat), ("cid", chat), ("ann", f"{chat}/roles"), ("ann", f"{chat}/messages")]
    if api.cluster.format >= 6:
        api.reads.append(("bob", f"{chat}/timeline"))
    api.later("cid", f"PUT {chat}/messages/again", {"kind": "react", "about": seq, "text": "👍"}, status=201)


def _invitations_and_bans(api: Recording, phase: str) -> None:
    chat_id = api.write("ann", "POST /v1/chats", {"name": f"shed {phase}", "private": True})["chat_id"]
    chat = f"/v1/chats/{chat_id}"
    for user in ("bob", "cid"):
        api.write("ann", f"PUT {chat}/invitations/{api.users[user]}")
    api.write("cid", f"PUT {chat}/members/me")
    api.write("cid", f"PUT {chat}/invitations/{api.users['dan']}")  # from format 6 on, the ban withdraws it
    api.write("ann", f"PUT {chat}/bans/{api.users['cid']}")

    api.reads += [("ann", f"{chat}/{part}") for part in ("bans", "invitations", "members")]
    api.later("bob", f"PUT {chat}/members/me", status=200)
    api.later("cid", f"PUT {chat}/members/me", status=403)


def _tokens(api: Recording, phase: str) -> None:
    chat_id = api.write("bob", "POST /v1/chats", {"name": f"sensors {phase}"})["chat_id"]
    statuses = {"read": 403, "write": 201}
    if api.cluster.format >= 6:
        statuses["post"] = 201
        hook = api.call("bob", "POST /v1/tokens", {"label": "hook", "scope": "webhook", "chat_id": chat_id})
        api.later("", f"POST /v1/webhooks/{hook['token']}", {"text": "rain"}, status=200)

    for scope, status in statuses.items():
        name = f"{scope} {phase}"
        created = api.call("bob", "POST /v1/tokens", {"label": name, "scope": scope, "chat_id": chat_id})
        api.tokens[name] = created["token"]
        api.later(name, f"PUT /v1/chats/{chat_id}/messages/{scope}", {"text": "frost"}, status=status)


def _reset_code(api: Recording, phase: str) -> None:
    name = f"forgetful_{phase}"
    code = api.call("ann", f"POST /v1/users/{api.register(name)}/password-reset")["code"]
    api.later("", "POST /v1/password-resets", {"username": name, "code": code, "password": PASSWORD * 2}, status=200)


def _plug_in(api: Recording, phase: str) -> None:
    api.write("ann", "POST /v1/state-machine/commands", {"command": {"compare": phase, "with": None, "set": [1, "é"]}})


def _files(api: Recording, phase: str) -> None:
    if api.cluster.format < 9:
        return
    chat = f"/v1/chats/{api.open_chat(f'photos {phase}')}"
    contents = {"Beet 🌱.bin": LARGE_FILE, "empty": b""}
    kept = {api.upload("bob", chat, name, content): content for name, content in contents.items()}
    seq = api.call("bob", f"PUT {chat}/messages/kept", {"files": list(reversed(kept))})["seq"]
    for file_id, content in kept.items():
        digest = hashlib.sha256(content).hexdigest()
        api.downloads.append({"token": "cid", "path": f"{chat}/files/{file_id}", "status": 200, "sha256": digest})

    removed = api.upload("bob", chat, "removed.txt", b"slugs")
    api.call("bob", f"PUT {chat}/messages/removed", {"kind": "reply", "about": seq, "text": "see", "files": [removed]})
    api.call("ann", f"DELETE /v1/files?ids={removed}")
    api.downloads.append({"token": "cid", "path": f"{chat}/files/{removed}", "status": 410})

    deleted = api.upload("bob", chat, "deleted.txt", b"weeds")
    message = api.call("bob", f"PUT {chat}/messages/deleted", {"files": [deleted]})
    api.write("bob", f"DELETE {chat}/messages-by-seq/{message['seq']}")
    api.downloads.append({"token": "cid", "path": f"{chat}/files/{deleted}", "status": 404})

    canceled = api.upload("bob", chat, "canceled.txt", b"hail")
    api.call("bob", f"DELETE {chat}/files/{canceled}")
    unsent = api.upload("bob", chat, "unsent.txt", b"peas")
    incomplete = api.upload("bob", chat, "incomplete.bin", LARGE_FILE[:CHUNK_BYTES], missing_bytes=1)
    for file_id, status in ((canceled, 404), (unsent, 201), (incomplete, 409)):
        api.later("bob", f"PUT {chat}/messages/{file_id}", {"files": [file_id]}, status=status)
    api.reads += [("cid", f"{chat}/messages"), ("cid", f"{chat}/timeline"), ("ann", "/v1/files")]


def _notifications(api: Recording, phase: str) -> None:
    if api.cluster.format < 9:
        return
    chat_id = api.open_chat(f"weather {phase}")
    chat = f"/v1/chats/{chat_id}"
    api.call("cid", f"PUT {chat}/notifications", {"notify": "all"})
    seq = api.call("bob", f"PUT {chat}/messages/question", {"text": "Any frost?"})["seq"]
    api.call("ann", f"PUT {chat}/messages/answer", {"kind": "reply", "about": seq, "text": "Not yet"})

    bot = f"thermometer {phase}"
    api.tokens[bot] = api.call("bob", "POST /v1/tokens", {"label": bot, "scope": "webhook", "chat_id": chat_id})[
        "token"
    ]
    for name in ("kept", "deleted"):
        alert = api.call(bot, f"PUT {chat}/messages/{name}", {"text": "@all frost"})
    api.write("bob", f"DELETE {chat}/messages-by-seq/{alert['seq']}")
    api.reads += [*((user, chat) for user in REGULARS), ("ann", f"{chat}/timeline")]


def _join_links(api: Recording, phase: str) -> None:
    if api.cluster.format < 9:
        return
    chat_id = api.write("ann", "POST /v1/chats", {"name": f"gate {phase}", "private": True})["chat_id"]
    for name, status in (("kept", 201), ("revoked", 403)):
        link = api.call("ann", "POST /v1/join-links", {"chat_ids": [chat_id], "label": name, "lasts_s": LINK_LASTS_S})
        registration = {"password": PASSWORD, "join_secret": link["secret"]}
        api.write("", "POST /v1/users", registration | {"username": f"{name}_{phase}"})
        api.later("", "POST /v1/users", registration | {"username": f"later_{name}_{phase}"}, status=status)
    api.call("ann", f"DELETE /v1/join-links/{link['link_id']}")
    api.reads.append(("ann", f"/v1/chats/{chat_id}/messages"))


def _push_subscription(api: Recording, phase: str) -> None:
    """Subscribe a user without chats, so that nothing is pushed. Only the digests of states show the subscription."""
    if api.cluster.format < 9:
        return
    name = f"subscriber_{phase}"
    api.register(name)
    keys = {"p256dh": api.call(name, "GET /v1/push")["server_key"], "auth": "A" * 22}  # any point of the curve will do
    api.call(name, "PUT /v1/push/subscription", {"endpoint": f"{api.cluster.urls[1]}/{name}", "keys": keys})


def _backup_tokens(api: Recording, phase: str) -> None:
    if api.cluster.format < 10:
        return
    operator = f"operator_{phase}"
    role = f"/v1/administrators/{api.register(operator)}"
    api.call(operator, "POST /v1/tokens", {"label": "refused", "scope": "backup"}, status=403)
    api.call("ann", f"PUT {role}")

    def create(label: str, *, later_status: int) -> str:
        name = f"{label} {phase}"
        created = api.call(operator, "POST /v1/tokens", {"label": name, "scope": "backup"})
        api.tokens[name] = created["token"]
        api.later(name, "GET /v1/cluster/snapshot", status=later_status)
        return str(created["session_id"])

    create("demoted", later_status=401)
    api.call("ann", f"DELETE {role}")
    api.call("ann", f"PUT {role}")  # brings no token back
    revoked = create("revoked", later_status=401)
    api.call(operator, f"DELETE /v1/sessions/{revoked}")

    create("live", later_status=200)
    api.later(f"live {phase}", "GET /v1/users/me/chats", status=403)  # it is not taken for a token that reads
    api.later("ann", f"DELETE {role}", status=200)
    api.later(f"live {phase}", "GET /v1/cluster/snapshot", status=401)


def _repeated_invitation(api: Recording, phase: str) -> None:
    """Invite a user twice. The list of invitations has the second as its notification."""
    if api.cluster.format < 10:
        return
    name = f"invitee_{phase}"
    chat_id = api.write("ann", "POST /v1/chats", {"name": f"porch {phase}", "private": True})["chat_id"]
    invitation = f"PUT /v1/chats/{chat_id}/invitations/{api.register(name)}"
    for _ in range(2):
        api.write("ann", invitation)
    api.reads.append((name, "/v1/users/me/invitations"))
    api.later(name, f"PUT /v1/chats/{chat_id}/members/me", status=200)


def _registration(api: Recording, phase: str) -> None:
    """Close registration and open it again. The other features need it open, so this one comes first."""
    if api.cluster.format < 12:
        return
    api.call("ann", "PUT /v1/registration/closed")
    api.call("", "POST /v1/users", {"username": f"stranger_{phase}", "password": PASSWORD}, status=403)
    api.call("ann", "DELETE /v1/registration/closed")
    api.call("", "POST /v1/users", {"username": "everyone", "password": PASSWORD}, status=409)  # reserved
    api.later("", "POST /v1/users", {"username": f"stranger_{phase}", "password": PASSWORD}, status=201)


def _leaving(api: Recording, phase: str) -> None:
    """Have a member leave a private chat, which ends their webhook. Remove another, which takes it out of a link."""
    if api.cluster.format < 12:
        return
    chat_id = api.write("ann", "POST /v1/chats", {"name": f"cellar {phase}", "private": True})["chat_id"]
    chat = f"/v1/chats/{chat_id}"
    for user in ("bob", "cid"):
        api.write("ann", f"PUT {chat}/invitations/{api.users[user]}")
        api.write(user, f"PUT {chat}/members/me")

    hook = api.call("bob", "POST /v1/tokens", {"label": "ended", "scope": "webhook", "chat_id": chat_id})
    api.write("bob", f"DELETE {chat}/members/me")
    api.later("", f"POST /v1/webhooks/{hook['token']}", {"text": "damp"}, status=401)
    api.later("bob", f"PUT {chat}/members/me", status=403)

    chat_ids = [chat_id, api.open_chat(f"yard {phase}")]
    link = api.call("ann", "POST /v1/join-links", {"chat_ids": chat_ids, "label": "narrowed", "lasts_s": LINK_LASTS_S})
    api.write("ann", f"DELETE {chat}/members/{api.users['cid']}")
    api.write("", "POST /v1/users", {"username": f"late_{phase}", "password": PASSWORD, "join_secret": link["secret"]})
    api.reads += [("ann", f"/v1/chats/{linked}/members") for linked in chat_ids]


FEATURES = (
    _registration,
    _conversation,
    _invitations_and_bans,
    _tokens,
    _reset_code,
    _plug_in,
    _files,
    _notifications,
    _join_links,
    _push_subscription,
    _backup_tokens,
    _repeated_invitation,
    _leaving,
)
"""Add what a new format stores here, for ``api.cluster.format`` from that one on."""


def _concurrent_messages(api: Recording, chat_id: str, phase: str) -> None:
    """Send messages of several users at once, which share log entries from format 8 on."""

    def send(number: int) -> None:
        user = REGULARS[number % len(REGULARS)]
        api.call(user, f"PUT /v1/chats/{chat_id}/messages/{phase}-{number}", {"text": f"seed {number}"})

    with ThreadPoolExecutor(CONCURRENT_MESSAGES) as pool:
        list(pool.map(send, range(CONCURRENT_MESSAGES)))


def _new_claim(api: Recording) -> None:
    data_dir = api.cluster.folder / "node-1" / "data"
    request = data_dir / CLAIM_REQUEST_FILE
    request.touch()
    deadline = time.monotonic() + TIMEOUT_S
    while request.exists() and time.monotonic() < deadline:
        time.sleep(POLL_S)
    claim = (data_dir / CLAIM_FILE).read_text(encoding="utf-8").strip()
    api.later("dan", "POST /v1/administrators", {"claim": claim}, status=200)


def _safety_copies(api: Recording) -> dict[int, Any]:
    """Have the last node rebuild its database twice, and keep the first copy as an operator would. Return each node's
    list of copies."""
    for is_kept in (True, False):
        with api.cluster.stopped(NODES[-1]) as data_dir, (data_dir / STATE_FILE).open("r+b") as database:
            database.write(b"not a database")
        if is_kept:
            (copy,) = (data_dir / COPIES_FOLDER).iterdir()
            (copy / KEEP_FILE).touch()

    statuses = {
        node_id: api.cluster.request(node_id, "GET", "/v1/status", headers=api.headers("ann")) for node_id in NODES
    }
    return {node_id: status.raise_for_status().json()["safety_copies"] for node_id, status in statuses.items()}


def _snapshot(api: Recording, node_id: int, file: Path) -> int:
    """Have a node take a snapshot, save it, and return its index."""
    response = api.cluster.request(node_id, "GET", "/v1/cluster/snapshot?fresh=true", headers=api.headers("ann"))
    file.write_bytes(response.raise_for_status().content)
    return int(response.headers[SNAPSHOT_INDEX_HEADER])


def _answers(api: Recording, hall_id: str) -> dict[str, Any]:
    messages = [
        [item["seq"], int(item["message_id"]), item["kind"], int(item["author"]), item["txn_id"], item["text"]]
        for item in api.call("ann", f"GET /v1/chats/{hall_id}/messages")["items"]
    ]
    sessions = [[int(item["session_id"]), item["label"]] for item in api.call("ann", "GET /v1/sessions")["items"]]
    lists = ("users/me/chats", "users/me/invitations", "users/me/mentions", "directory/chats", "directory/users")
    reads = api.reads + [("bob", f"/v1/{path}") for path in (*lists, "administrators", "search?text=beans")]
    requests = [
        {"token": token, "path": path, "status": 200, "body": api.call(token, f"GET {path}")} for token, path in reads
    ]
    return {
        "login_required": True,
        "users": api.users,
        "tokens": api.tokens,
        "sessions": {"ann": sessions},
        "chats": {hall_id: {"name": "hall", "members": [api.users[user] for user in REGULARS], "messages": messages}},
        "rows": api.call("ann", "POST /v1/state-machine/queries", {"query": {"list": ""}})["reply"],
        "requests": requests + api.downloads,
        "retries": api.retries,
        "later_writes": api.later_writes,
    }


def record(cluster: Cluster, backup: Path) -> dict[str, Any]:
    """Fill a new cluster, save its backup, and return the content of ``expected.json``."""
    api = Recording(cluster)
    for name in (*REGULARS, "dan"):
        api.register(name)
    api.call("ann", f"PUT /v1/administrators/{api.users['ann']}")
    hall_id = api.open_chat("hall")

    for phase in ("snapshot", "log"):
        if cluster.format >= 6:
            cluster.set_clocks_back()
        for feature in FEATURES:
            feature(api, phase)
        _concurrent_messages(api, hall_id, phase)
        if phase == "snapshot":
            for node_id in NODES[1:]:
                _snapshot(api, node_id, backup)
    if cluster.format >= 6:
        _new_claim(api)

    answers = _answers(api, hall_id)
    if cluster.format >= 10:
        answers["safety_copies"] = _safety_copies(api)
    return answers | {"backup_index": _snapshot(api, NODES[0], backup)}
