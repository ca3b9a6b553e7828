"""Defines the exceptions that client calls raise."""

from typing import Any

from telegraft.impl.chat.commands import Rejected
from telegraft.impl.client.credentials import redacted
from telegraft.impl.node import service
from telegraft.impl.transport.tls import errors as tls_errors


class TelegraftError(Exception):
    """The base class of the client's errors. They can be pickled, and contain no token."""

    txn_id: str | None = None
    """The transaction id with which to retry the call; None if it has none."""
    attempts: int = 0
    """The number of requests made."""
    node: int = 0
    """The id of the node that received the last request; 0 if unknown."""

    def __reduce__(self) -> tuple[Any, ...]:
        # The default would pass ``args`` to the constructor, which takes other arguments.
        return _without_init, (type(self), self.args), vars(self)


def _without_init(kind: type[TelegraftError], args: tuple[object, ...]) -> TelegraftError:
    return kind.__new__(kind, *args)


class NotDone(TelegraftError, service.NotDone):
    """The call had no effect and never will.

    ``reason`` is the server's, or one of ``unreachable``, ``connection-lost`` (queries only), ``timeout`` and
    ``failed``. ``wait_s`` is the server's ``Retry-After`` in seconds, or 0.
    """

    def __init__(
        self, reason: str, detail: str, *, attempts: int, node: int, wait_s: int = 0, txn_id: str | None = None
    ) -> None:
        service.NotDone.__init__(self, redacted(reason), redacted(detail))
        self.wait_s = wait_s
        self.attempts = attempts
        self.node = node
        self.txn_id = txn_id


class OutcomeUnknown(TelegraftError, service.OutcomeUnknown):
    """An attempt may have been applied, or may still be. A retry with this error's ``txn_id`` is safe: it returns the
    stored response or applies the command for the first time."""

    def __init__(self, detail: str, *, attempts: int, node: int, txn_id: str | None = None) -> None:
        service.OutcomeUnknown.__init__(self, redacted(detail))
        self.attempts = attempts
        self.node = node
        self.txn_id = txn_id


class RequestRejected(TelegraftError):
    """The chat's rules forbid the request, and it had no effect. ``reply.reason`` is a stable code, such as
    ``not-a-member``, and ``detail`` is the server's explanation.
    """

    def __init__(
        self, reply: Rejected, *, attempts: int, node: int, detail: str = "", txn_id: str | None = None
    ) -> None:
        self.reply: Rejected = Rejected(redacted(reply.reason), reply.as_of)
        self.detail: str = redacted(detail)
        self.attempts = attempts
        self.node = node
        self.txn_id = txn_id

        message = f"{self.reply.reason} (as of {reply.as_of})"
        if detail:
            message += f": {self.detail}"
        super().__init__(message)


class RequestInvalid(TelegraftError):
    """The server or the plug-in state machine found the request invalid, so a retry cannot succeed.

    ``status`` is the HTTP status, and ``problem`` the RFC 9457 problem details (empty if there were none).
    """

    def __init__(
        self, status: int, problem: dict[str, Any], *, attempts: int, node: int, txn_id: str | None = None
    ) -> None:
        self.status = status
        self.problem: dict[str, Any] = _redacted_json(problem)
        self.attempts = attempts
        self.node = node
        self.txn_id = txn_id
        super().__init__(str(self.problem.get("detail", f"the server returned {status} without details")))


class Unsendable(TelegraftError, ValueError):
    """The arguments cannot be expressed as a request. Nothing was sent."""

    def __init__(self, message: str) -> None:
        super().__init__(redacted(message))


class CertificateUnusable(TelegraftError, tls_errors.CertificateUnusable):
    """A file that ``TELEGRAFT_CA`` or ``TELEGRAFT_CLIENT_CERTIFICATE`` names cannot be loaded."""


class ClientClosed(TelegraftError):
    """The client or subscription was used after it was closed."""


def _redacted_json(value: Any) -> Any:
    if isinstance(value, dict):
        return {_redacted_json(key): _redacted_json(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_redacted_json(item) for item in value]
    return redacted(value) if isinstance(value, str) else value
