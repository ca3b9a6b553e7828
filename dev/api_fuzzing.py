"""Fuzzes the HTTP API with Schemathesis and checks the responses against the OpenAPI description.

    python -m telegraft.dev.api_fuzzing 7 --max-examples 10

starts three real nodes and fuzzes one of them twice: as a user identified by a header, and as an administrator with a
token. 7 is the seed; other options go to ``schemathesis run``. Exit codes: 0 no findings, 1 a response violates the
description or no request succeeded. The output ends with the operations that never succeeded; more examples may reach
them.

Schemathesis cannot guess ids, so it is given existing ones (``ExistingIds``).

Only the server under test is contacted: proxy variables are removed, redirects are not followed, and membership changes
are excluded, because a node would connect to the generated addresses.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
import tomllib
import uuid
from pathlib import Path
from typing import Any, NamedTuple

import httpx2
import tomli_w

from telegraft.harness.bench.load.cluster import temporary_cluster
from telegraft.impl.api import openapi
from telegraft.impl.http import header_formats
from telegraft.impl.runtime.extras import missing_extra
from telegraft.impl.runtime.output import crash_guard

CONFIGURATION = Path(__file__).with_name("schemathesis.toml")
EVENTS = "events.ndjson"

EXCLUDED = ("change_cluster", "events", "socket")
"""Operations that are never fuzzed. The first would make a node connect to generated addresses; the others are endless
streams."""

EXCLUDED_FOR = {
    header_formats.USER_HEADER: ("add_administrator",),
    "Authorization": ("end_session", "reset_password", "remove_administrator", "close_account"),
}
"""Further exclusions, by the header that identifies the caller. Creating the first administrator makes the cluster
require tokens. A caller that ends its session, closes its account, resets its password or loses its role would have all
later requests rejected."""

NEVER_SUCCEED = {
    *EXCLUDED,
    "openapi",
    "claim_administration",
    "close_own_account",
    "custom_command",
    "custom_query",
    "redeem_reset_code",
}
"""Operations that cannot succeed here. Schemathesis skips the path of the description. Loopback-only nodes have no
secret for claiming administration. Closing its own account would lock the caller out, so the password is withheld. The
nodes have no plug-in state machine, and a reset code cannot be guessed."""

PASSWORD = "correct horse"
FRIENDS = 6
ATTEMPTS = 10
"""Attempts for a setup request that is rejected temporarily or has an unknown outcome."""


class ExistingIds(NamedTuple):
    """Existing names and ids for Schemathesis to use in requests."""

    name: list[str]  # of the caller
    user: list[str]  # the ids of others
    closed: list[str]  # the ids of more, whose accounts may be closed
    chat: list[str]  # the id of a chat of the caller
    left: list[str]  # the id of another one, which the caller may leave
    deletable: list[str]  # the id of one that may be deleted
    session: list[str]  # the id of a session of the caller
    message: list[str]  # the sequence number of a message of the caller
    webhook: list[str]  # the token of a webhook
    file: list[str]  # the id of a file that the caller has sent
    upload: list[str]  # the id of an upload of one byte

    def bindings(self) -> dict[str, Any]:
        """Return the Schemathesis configuration that makes most requests use these existing names and ids."""
        places = {"path.user": "user", "path.chat": "chat", "path.session": "session", "query.ids": "user"}
        passwords = {field: {"dictionary": "password"} for field in ("body.password", "body.old", "body.new")}
        own = {"password": [PASSWORD], "new": [f"new-{number}-of-{self.name[0]}" for number in range(1000)]}
        return {
            "dictionaries": {name: {"values": values} for name, values in (self._asdict() | own).items()},
            "parameters": {place: {"dictionary": name, "probability": 0.8} for place, name in places.items()},
            "operations": [
                {
                    "include-operation-id": ["log_in", "set_password"],
                    "parameters": passwords | {"body.username": {"dictionary": "name"}},
                },
                {
                    "include-operation-id": "delete_message",
                    "parameters": {"path.seq": int(self.message[0]), "path.chat": {"dictionary": "chat"}},
                },
                {"include-operation-id": "post_to_webhook", "parameters": {"path.token": self.webhook[0]}},
                {"include-operation-id": "send", "parameters": {"path.chat": {"dictionary": "chat"}}},
                {
                    "include-operation-id": "download_file",
                    "parameters": {"path.chat": self.chat[0], "path.file": self.file[0]},
                },
                {
                    "include-operation-id": "put_chunk",
                    "parameters": {"path.chat": self.chat[0], "path.file": self.upload[0], "path.number": 0},
                },
                {"include-operation-id": "close_account", "parameters": {"path.user": {"dictionary": "closed"}}},
                {"include-operation-id": "delete_chat", "parameters": {"path.chat": {"dictionary": "deletable"}}},
                {"include-operation-id": "leave", "parameters": {"path.chat": {"dictionary": "left"}}},
                {"include-operation-id": "create_user", "parameters": {"body.username": {"dictionary": "new"}}},
                {"include-operation-id": "sync", "parameters": {"query.wait": 0}},
            ],
        }


def command(folder: Path, url: str, headers: dict[str, str], known: ExistingIds, *arguments: str) -> list[str]:
    """Return the Schemathesis command that fuzzes the server at ``url``. Run it in ``folder``, which receives its
    results."""
    configuration = tomllib.loads(CONFIGURATION.read_text(encoding="utf-8"))
    bindings = known.bindings() | {"headers": headers}
    bindings["operations"] += configuration["operations"]
    own = folder / "schemathesis.toml"
    own.write_text(tomli_w.dumps(configuration | bindings), encoding="utf-8")  # no token in a process list
    tool = Path(sys.executable).with_name("schemathesis")
    argv = [str(tool), "--config-file", str(own), "--no-color", "run", url + openapi.PATH, "--url", url]
    (name,) = headers
    excluded = [
        word for operation in (*EXCLUDED, *EXCLUDED_FOR[name]) for word in ("--exclude-operation-id", operation)
    ]
    return [*argv, "--report", "ndjson", "--report-ndjson-path", EVENTS, *excluded, *arguments]


def environment() -> dict[str, str]:
    """Return this process's environment without proxy variables."""
    return {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}


def fuzz(url: str, headers: dict[str, str], known: ExistingIds, *arguments: str) -> tuple[bool, set[str]]:
    """Fuzz the server as the user whom ``headers`` authenticate. Return (passed, the API operations that succeeded). A
    run after which the user is no longer authenticated does not pass."""
    print(f"\nauthenticating with {', '.join(headers)}", flush=True)
    with tempfile.TemporaryDirectory() as folder:
        argv = command(Path(folder), url, headers, known, *arguments)
        found = subprocess.run(argv, cwd=folder, env=environment(), check=False).returncode != 0
        done = succeeded_operations(Path(folder) / EVENTS)
    is_authenticated = request(url, "GET", "/v1/users/me", headers).status_code == 200
    if not is_authenticated:
        print("the caller lost its authentication, so the results are meaningless")
    return is_authenticated and not found, done


def succeeded_operations(events: Path) -> set[str]:
    """Return the operations that succeeded at least once, according to the Schemathesis event log."""
    done = set()
    for line in events.read_text(encoding="utf-8").splitlines():
        recorded = json.loads(line).get("ScenarioFinished", {}).get("recorder", {})
        for name, case in recorded.get("cases", {}).items():
            response = recorded["interactions"].get(name, {}).get("response")
            if response and response["status_code"] < 300:
                done.add(f"{case['value']['method']} {case['value']['path']}")
    return done


def request(url: str, method: str, path: str, headers: dict[str, str], body: object = None) -> httpx2.Response:
    """Send a request, retrying on 429, 503 and 504: fuzzing may have hit the login rate limit or changed the leader."""
    if method == "POST":
        headers = headers | {header_formats.TXN_HEADER: uuid.uuid4().hex}
    with httpx2.Client(trust_env=False, timeout=60) as client:
        for _ in range(ATTEMPTS):
            response = client.request(method, url + path, headers=headers, json=body)
            if response.status_code not in (429, 503, 504):
                break
            time.sleep(int(response.headers.get("Retry-After", 0)))
    return response


def request_json(url: str, method: str, path: str, headers: dict[str, str], body: object = None) -> Any:
    """Send a request and return its JSON body. Raise ``RuntimeError`` unless it succeeds."""
    response = request(url, method, path, headers, body)
    if not response.is_success:
        raise RuntimeError(f"{method} {path} failed with status {response.status_code}: {response.text}")
    return response.json()


def register(url: str, name: str) -> tuple[dict[str, str], dict[str, str]]:
    """Create a user, and return two ways to authenticate as that user: the user header and a token header."""
    account = {"username": name, "password": PASSWORD}
    user = request_json(url, "POST", "/v1/users", {}, account)["user_id"]
    token = request_json(url, "POST", "/v1/sessions", {}, account)["token"]
    return {header_formats.USER_HEADER: user}, {"Authorization": f"Bearer {token}"}


def create_fixtures(url: str, name: str, caller: dict[str, str]) -> ExistingIds:
    """Create users, chats, files and a message for the fuzzer's requests to refer to, and return their ids."""
    accounts = [{"username": f"friend-{number}-of-{name}", "password": PASSWORD} for number in range(FRIENDS)]
    friends = [request_json(url, "POST", "/v1/users", caller, account)["user_id"] for account in accounts]
    chat, left, deletable = (
        request_json(url, "POST", "/v1/chats", caller, {"name": name})["chat_id"] for name in ("tea", "milk", "sugar")
    )
    sent = request_json(url, "PUT", f"/v1/chats/{chat}/messages/first", caller, {"text": "hello"})
    session = request_json(url, "GET", "/v1/sessions", caller)["items"][0]
    webhook = request_json(url, "POST", "/v1/tokens", caller, {"label": "alerts", "scope": "webhook", "chat_id": chat})
    file = request_json(url, "PUT", f"/v1/chats/{chat}/uploads/tea.json?send=true", caller, ["tea"])
    upload = request_json(url, "POST", f"/v1/chats/{chat}/files", caller, {"name": "milk", "size": 1})
    return ExistingIds(
        name=[name],
        user=friends[:3],
        closed=friends[3:],
        chat=[chat],
        left=[left],
        deletable=[deletable],
        session=[session["session_id"]],
        message=[str(sent["seq"])],
        webhook=[webhook["token"]],
        file=[file["file_id"]],
        upload=[upload["file_id"]],
    )


@crash_guard()
def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m telegraft.dev.api_fuzzing", description="Fuzz the HTTP API.")
    parser.add_argument("seed", type=int)
    options, others = parser.parse_known_args()
    if missing_tool := missing_extra("dev", "schemathesis"):
        parser.error(missing_tool)

    limits = ["--seed", str(options.seed), *others]
    with temporary_cluster(3, None) as urls:
        url = urls[options.seed % len(urls)]
        named, _ = register(url, "ann")
        passed, done = fuzz(url, named, create_fixtures(url, "ann", named), *limits)
        named, in_session = register(url, "bob")
        request_json(url, "PUT", f"/v1/administrators/{named[header_formats.USER_HEADER]}", in_session)
        request_json(url, "DELETE", "/v1/registration/closed", in_session)
        passed_too, done_too = fuzz(url, in_session, create_fixtures(url, "bob", in_session), *limits)
    done |= done_too
    wanted = {
        f"{one.method} {openapi.template(one.path)}" for one in openapi.OPERATIONS if one.endpoint not in NEVER_SUCCEED
    }
    if missing := wanted - done:
        print(f"\noperations that never succeeded: {', '.join(sorted(missing))}")
    return 0 if passed and passed_too and done else 1


if __name__ == "__main__":
    sys.exit(main())
