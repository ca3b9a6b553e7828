"""Does the API do what its description says? Schemathesis makes requests from the description, and judges the answers.

    python -m harness.tools.api_fuzzing 7 --max-examples 10

starts three real nodes, and asks one of them twice: as a user whom a header names, and as an administrator with a
token. 7 is the seed; options are those of ``schemathesis run``. Exit codes: 0 nothing was found, 1 an answer was none
that the description allows, or no request was carried out. At the end it names the operations of which no success was
seen: more examples may reach them.

The tool knows nothing but the description, and would guess no id. So it is told some that exist (``Known``).

Nothing but the server that is named is reached: proxies of the environment are left out, redirections are not followed,
and no real node is asked to take members, since it would connect to addresses that the tool has made up.
"""

from __future__ import annotations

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

from harness.bench.load.own_nodes import own_nodes
from impl.api import openapi
from impl.http import wire
from impl.runtime.output import crash_guard

CONFIGURATION = Path(__file__).with_name("schemathesis.toml")
EVENTS = "events.ndjson"

LEFT_OUT = ("change_cluster", "events", "socket")
"""Operations that are not tried. The first would make a node connect to members that the tool has made up, and the
others are streams without an end."""

LEFT_OUT_FOR = {
    wire.USER_HEADER: ("add_administrator",),
    "Authorization": ("end_session", "reset_password", "remove_administrator", "close_account"),
}
"""More of them, by the header that names the caller. The first administrator makes the group ask for tokens. A caller
that ends its own session, closes its account, gives itself another password, or is no administrator any more can do
less from then on: all that follows would be refused."""

NEVER_DONE = {
    *LEFT_OUT,
    "openapi",
    "claim_administration",
    "close_own_account",
    "custom_command",
    "custom_query",
}
"""The tool leaves out the path from which it has the description. A claim needs a secret that nodes do not have if only
their own machine can reach them. A caller that has closed its account is none any more, so the tool is not told the
password for it. These nodes have no state machine of somebody else."""

PASSWORD = "correct horse"
FRIENDS = 6
ATTEMPTS = 10
"""Of one request that is refused for the moment, or whose outcome is unknown."""


class Known(NamedTuple):
    """What there is, for the tool to ask about."""

    name: list[str]  # of the caller
    user: list[str]  # the ids of others
    closed: list[str]  # the ids of more, whose accounts may be closed
    chat: list[str]  # the id of a chat of the caller
    left: list[str]  # the id of another one, which the caller may leave
    useless: list[str]  # the id of one that may be deleted
    session: list[str]  # the id of a session of the caller
    message: list[str]  # the sequence number of a message of the caller

    def bindings(self) -> dict[str, Any]:
        """As the tool's configuration has them: it uses these values in most requests, and others in the rest."""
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
                    "include-operation-id": "delete",
                    "parameters": {"path.txn_id": {"dictionary": "message"}, "path.chat": {"dictionary": "chat"}},
                },
                {"include-operation-id": "send", "parameters": {"path.chat": {"dictionary": "chat"}}},
                {"include-operation-id": "close_account", "parameters": {"path.user": {"dictionary": "closed"}}},
                {"include-operation-id": "delete_chat", "parameters": {"path.chat": {"dictionary": "useless"}}},
                {"include-operation-id": "leave", "parameters": {"path.chat": {"dictionary": "left"}}},
                {"include-operation-id": "create_user", "parameters": {"body.username": {"dictionary": "new"}}},
                {"include-operation-id": "sync", "parameters": {"query.wait": 0}},
            ],
        }


def command(folder: Path, url: str, headers: dict[str, str], known: Known, *arguments: str) -> list[str]:
    """The command that judges the server at ``url``. It has to run in ``folder``, where it leaves what it finds."""
    configuration = tomllib.loads(CONFIGURATION.read_text(encoding="utf-8"))
    bindings = known.bindings() | {"headers": headers}
    bindings["operations"] += configuration["operations"]
    own = folder / "schemathesis.toml"
    own.write_text(tomli_w.dumps(configuration | bindings), encoding="utf-8")  # no token in a process list
    tool = Path(sys.executable).with_name("schemathesis")
    words = [str(tool), "--config-file", str(own), "--no-color", "run", url + openapi.PATH, "--url", url]
    (name,) = headers
    left_out = [
        word for operation in (*LEFT_OUT, *LEFT_OUT_FOR[name]) for word in ("--exclude-operation-id", operation)
    ]
    return [*words, "--report", "ndjson", "--report-ndjson-path", EVENTS, *left_out, *arguments]


def environment() -> dict[str, str]:
    """This process's environment without proxies."""
    return {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}


def judge(url: str, headers: dict[str, str], known: Known, *arguments: str) -> tuple[bool, set[str]]:
    """Whether nothing was found and the caller was known to the end, and the operations that were carried out."""
    print(f"\nthe caller is named by {', '.join(headers)}", flush=True)
    with tempfile.TemporaryDirectory() as folder:
        words = command(Path(folder), url, headers, known, *arguments)
        found = subprocess.run(words, cwd=folder, env=environment(), check=False).returncode != 0
        done = carried_out(Path(folder) / EVENTS)
    is_known = ask(url, "GET", "/v1/users/me", headers).status_code == 200
    if not is_known:
        print("the caller is not known any more, so the requests have shown nothing")
    return is_known and not found, done


def carried_out(events: Path) -> set[str]:
    """The operations that had a success, by the events that the tool has written down."""
    done = set()
    for line in events.read_text(encoding="utf-8").splitlines():
        recorded = json.loads(line).get("ScenarioFinished", {}).get("recorder", {})
        for name, case in recorded.get("cases", {}).items():
            response = recorded["interactions"].get(name, {}).get("response")
            if response and response["status_code"] < 300:
                done.add(f"{case['value']['method']} {case['value']['path']}")
    return done


def ask(url: str, method: str, path: str, headers: dict[str, str], body: object = None) -> httpx2.Response:
    """The answer. The request is repeated as the API says: the tool may have used up the log-ins of this address, or
    have made another node the leader."""
    if method == "POST":
        headers = headers | {wire.TXN_HEADER: uuid.uuid4().hex}
    with httpx2.Client(trust_env=False, timeout=60) as client:
        for _ in range(ATTEMPTS):
            response = client.request(method, url + path, headers=headers, json=body)
            if response.status_code not in (429, 503, 504):
                break
            time.sleep(int(response.headers.get("Retry-After", 0)))
    return response


def carry_out(url: str, method: str, path: str, headers: dict[str, str], body: object = None) -> Any:
    """The body of the answer to a request that has to succeed."""
    response = ask(url, method, path, headers, body)
    if not response.is_success:
        raise RuntimeError(f"{method} {path} was answered with {response.status_code}: {response.text}")
    return response.json()


def register(url: str, name: str) -> tuple[dict[str, str], dict[str, str]]:
    """A new user: the header that names it, and the one with its token."""
    account = {"username": name, "password": PASSWORD}
    user = carry_out(url, "POST", "/v1/users", {}, account)["user_id"]
    token = carry_out(url, "POST", "/v1/sessions", {}, account)["token"]
    return {wire.USER_HEADER: user}, {"Authorization": f"Bearer {token}"}


def prepared(url: str, name: str, caller: dict[str, str]) -> Known:
    """Other users, and a chat with a message of the caller."""
    accounts = [{"username": f"friend-{number}-of-{name}", "password": PASSWORD} for number in range(FRIENDS)]
    friends = [carry_out(url, "POST", "/v1/users", caller, account)["user_id"] for account in accounts]
    chat, left, useless = (
        carry_out(url, "POST", "/v1/chats", caller, {"name": name})["chat_id"] for name in ("tea", "milk", "sugar")
    )
    sent = carry_out(url, "PUT", f"/v1/chats/{chat}/messages/first", caller, {"text": "hello"})
    session = carry_out(url, "GET", "/v1/sessions", caller)["items"][0]
    return Known(
        [name], friends[:3], friends[3:], [chat], [left], [useless], [session["session_id"]], [str(sent["seq"])]
    )


@crash_guard()
def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m harness.tools.api_fuzzing", description="Judge the API.")
    parser.add_argument("seed", type=int)
    options, others = parser.parse_known_args()
    limits = ["--seed", str(options.seed), *others]
    with own_nodes(3, None) as urls:
        url = urls[options.seed % len(urls)]
        named, _ = register(url, "ann")
        is_right, done = judge(url, named, prepared(url, "ann", named), *limits)
        named, in_session = register(url, "bob")
        carry_out(url, "PUT", f"/v1/administrators/{named[wire.USER_HEADER]}", in_session)
        is_right_too, done_too = judge(url, in_session, prepared(url, "bob", in_session), *limits)
    done |= done_too
    wanted = {
        f"{one.method} {openapi.template(one.path)}" for one in openapi.OPERATIONS if one.endpoint not in NEVER_DONE
    }
    if missing := wanted - done:
        print(f"\nno success was seen of: {', '.join(sorted(missing))}")
    return 0 if is_right and is_right_too and done else 1


if __name__ == "__main__":
    sys.exit(main())
