"""Defines the exceptions that client calls raise.

Each has ``attempts``, the number of requests made, and ``node``, the id of the node that received the last one (0 if
unknown).
"""

from __future__ import annotations

from typing import Any

from impl.chat.commands import Rejected
from impl.node import service


class NotDone(service.NotDone):
    """The call had no effect and never will.

    ``reason`` is the server's, or one of ``unreachable``, ``connection-lost`` (queries only), ``timeout`` and
    ``failed``. ``wait_s`` is the server's ``Retry-After`` in seconds, or 0.
    """

    def __init__(self, reason: str, detail: str, *, attempts: int, node: int, wait_s: int = 0) -> None:
        super().__init__(reason, detail)
        self.wait_s = wait_s
        self.attempts = attempts
        self.node = node


class OutcomeUnknown(service.OutcomeUnknown):
    """An attempt may have been applied, or may still be. A retry with the same transaction id is safe: it returns the
    stored response or applies the command for the first time."""

    def __init__(self, detail: str, *, attempts: int, node: int) -> None:
        super().__init__(detail)
        self.attempts = attempts
        self.node = node


class RequestRejected(Exception):
    """The state machine rejected the command. ``reply`` is the rejection and ``detail`` the server's explanation.

    The named operations of ``Client`` raise this; ``execute`` and ``call`` return the reply instead.
    """

    def __init__(self, reply: Rejected, *, attempts: int, node: int, detail: str = "") -> None:
        super().__init__(f"{reply.reason} (as of {reply.as_of}){detail and ': '}{detail}")
        self.reply = reply
        self.detail = detail
        self.attempts = attempts
        self.node = node


class RequestInvalid(Exception):
    """The server or the plug-in state machine found the request invalid, so a retry cannot succeed.

    ``status`` is the HTTP status, and ``problem`` the RFC 9457 problem details (empty if there were none).
    """

    def __init__(self, status: int, problem: dict[str, Any], *, attempts: int, node: int) -> None:
        super().__init__(str(problem.get("detail", f"the server returned {status} without details")))
        self.status = status
        self.problem = problem
        self.attempts = attempts
        self.node = node
