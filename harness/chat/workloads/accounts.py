"""Accounts for runs that require authentication, where every user has a password and nodes trust only tokens.

``Accounts.headers`` adds each user's newest token to requests, so ``Client.as_user`` works as it does without
authentication. ``ask_for_sessions`` creates the first administrator, like ``telegraft auth require``, before any fault
is injected.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import trio

from harness.run.recorded_calls import RecordedCaller, SetUpFailed
from impl.client.accounts import user_header
from impl.client.client import Client
from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected

PASSWORD: Final = "a password for a run"

ADMINISTRATOR: Final = "administrator"

IDLE_USERS: Final = ("idle-1", "idle-2", "idle-3")
"""Users outside the main workload, who own the chats that get deleted."""

CALL_TIMEOUT_S: Final = 10.0
"""Per call on a healthy cluster; hashing a password can take a second on a busy machine."""

POLL_S: Final = 0.1


class Accounts:
    """The users of a run, and their sessions."""

    def __init__(self) -> None:
        self.tokens: dict[int, str] = {}
        """The newest session token, by user id."""
        self.registered: set[int] = set()
        """The ids of all users that were created."""
        self.login_required = False
        """Whether every node has confirmed that it requires a login. Until then a request without a token is legal."""

    @property
    def without_session(self) -> list[int]:
        """The ids of users for whom the run holds no token."""
        return sorted(self.registered - self.tokens.keys())

    def headers(self, user_id: int) -> Mapping[str, str]:
        """Return the authentication headers for a user. Pass this method as a ``Client``'s ``credentials``."""
        token = self.tokens.get(user_id)
        return user_header(user_id) if token is None else {"Authorization": f"Bearer {token}"}


async def ask_for_sessions(
    caller: RecordedCaller, client: Client, nodes: Mapping[int, Client], accounts: Accounts
) -> list[int]:
    """Create an administrator, wait until every node requires a login, and return the ids of ``IDLE_USERS``.

    Users are created through ``caller`` so that they are in the history. ``nodes`` has a client pinned to each node.
    Raises ``SetUpFailed``.
    """
    users = []
    try:
        for name in (ADMINISTRATOR, *IDLE_USERS):
            created = await caller.call("create_user", {"username": name, "txn_id": name}, timeout_s=CALL_TIMEOUT_S)
            if created.reply_type != "user_created":
                raise SetUpFailed(f"the user {name!r} could not be created: {created.value}")
            session = await client.log_in(name, PASSWORD)
            users.append(int(created.reply["user_id"]))
            accounts.tokens[users[-1]] = session.token
        await client.as_user(users[0]).set_administrator(users[0])
        for node in nodes.values():
            while not (await node.status()).needs_sessions:  # noqa: ASYNC110 - no event to wait on
                await trio.sleep(POLL_S)
    except (NotDone, OutcomeUnknown, RequestInvalid, RequestRejected) as error:
        raise SetUpFailed(f"could not enable authentication: {error}") from error
    del accounts.tokens[users[0]]  # so that there is always a user to impersonate without a token
    accounts.login_required = True
    return users[1:]
