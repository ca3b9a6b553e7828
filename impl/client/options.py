"""Defines the types of the client's options, and of its arguments that have a fixed set of values."""

import random
import ssl
from collections.abc import Sequence
from typing import Literal, TypeAlias, TypedDict

import httpx2

from telegraft.impl.client.credentials import Credentials

Scope: TypeAlias = Literal["read", "post", "write", "webhook", "backup"]
"""What an API token may do."""

Role: TypeAlias = Literal["moderator", "member", "owner"]
"""A member's role in a chat."""

NotificationLevel: TypeAlias = Literal["all", "addressed", "none"]
"""Which messages of a chat notify a member."""


class ClientOptions(TypedDict, total=False):
    """The keyword arguments of ``Client`` and ``SyncClient``, as the type of a dictionary."""

    user_id: int | None
    timeout_s: float | None
    attempt_timeout_s: float | None
    connect_timeout_s: float | None
    follow_leader: bool
    credentials: Credentials
    token: str
    rng: random.Random | None
    transport: httpx2.AsyncBaseTransport | None
    tls: ssl.SSLContext | None
    readers: Sequence[str]
