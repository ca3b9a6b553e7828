"""Describes a subscriber as plain data, which both real runs and the simulator's saved plans contain."""

from typing import Literal

import msgspec


class Behavior(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """How one subscriber uses the service."""

    lane: int = 0
    """The workload client whose user it subscribes as."""
    transport: str = ""
    """The name of a transport; by default all in turn."""
    uses_library: bool = False
    """Whether it reads server-sent events through the client library, which reconnects by itself."""
    connection_s: float = 4.0
    """The maximum duration of one connection."""
    start: Literal["last", "earlier", "now"] = "last"
    """Where each connection begins. Only with "last" must the subscriber receive every message."""
    one_chat: bool = False
    """Whether it follows one chat at a time. Requires another ``start`` than "last"."""
    stall_s: float = 0.0
    """The maximum time for which it stops reading."""
    presence: bool = False
    """Whether it asks who is online, and reports that it is typing."""
    token: bool = False
    """Whether it uses API tokens, which it sometimes revokes."""
    visitor: bool = False
    """Whether it subscribes as a visitor, if the run has any. Their chats and sessions change in every way."""
    node: int = 0
    """The only node that it connects to until the faults end; 0 for any."""
    before_login: bool = False
    """Whether it only opens a stream without a token at each node, just before logins become required. It needs a
    simulation."""
