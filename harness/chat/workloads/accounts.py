"""The accounts of a run in which everybody has to log in.

Theory of operation
-------------------
In such a run every user has a password, and nodes believe tokens alone. ``Accounts`` knows the newest session of each
user that has logged in. ``headers`` puts its token into each request that acts for the user, so that ``Client.as_user``
does here what it does in a group that is open.

``ask_for_sessions`` makes the first administrator, as ``telegraft auth require`` does, while nothing is broken yet.
From then on, clients also try to act for users without a session, by the header that names a user
(``harness.chat.workloads.sessions``).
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
"""Users who log in and take no part in the chats of the run: they make the chats that are deleted."""

CALL_TIMEOUT_S: Final = 10.0
"""For each call on an undisturbed cluster, where a machine that is busy takes a second to hash a password."""

POLL_S: Final = 0.1


class Accounts:
    """The users of a run, and their sessions."""

    def __init__(self) -> None:
        self.tokens: dict[int, str] = {}
        """By user id, the token of the newest session."""
        self.registered: set[int] = set()
        """The ids of all users that were created."""
        self.login_required = False
        """Whether every node has confirmed that it requires a login. Until then a request without a token is legal."""

    @property
    def without_session(self) -> list[int]:
        """The ids of users for whom the run holds no token."""
        return sorted(self.registered - self.tokens.keys())

    def headers(self, user_id: int) -> Mapping[str, str]:
        """The headers of a request that acts for this user: ``credentials`` of a ``Client``."""
        token = self.tokens.get(user_id)
        return user_header(user_id) if token is None else {"Authorization": f"Bearer {token}"}


async def ask_for_sessions(
    caller: RecordedCaller, client: Client, nodes: Mapping[int, Client], accounts: Accounts
) -> list[int]:
    """Make an administrator, and wait until each node asks everybody to log in. Returns the ids of the ``IDLE_USERS``.

    ``caller`` creates the users, so that the history has them. Each of ``nodes`` is a client that knows one node alone.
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
            while not (await node.status()).needs_sessions:  # noqa: ASYNC110 - a node cannot tell us when it is so
                await trio.sleep(POLL_S)
    except (NotDone, OutcomeUnknown, RequestInvalid, RequestRejected) as error:
        raise SetUpFailed(f"the nodes could not be made to ask for sessions: {error}") from error
    del accounts.tokens[users[0]]  # so that there is always a user to impersonate without a token
    accounts.login_required = True
    return users[1:]
