"""The client of the commands that act as a user of the chat, who is named by a token or by ``--user``."""

from collections.abc import Iterator
from contextlib import contextmanager

from telegraft.impl.cli.options import NO_SESSION, TOKEN_VARIABLE, token, token_encoding_problem
from telegraft.impl.client.errors import (
    NotDone,
    OutcomeUnknown,
    RequestInvalid,
    RequestRejected,
    TelegraftError,
    Unsendable,
)
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.runtime.output import EXIT_FAILED, print_error


def check_user(username: str | None) -> None:
    if username is None and not token():
        raise Unsendable(f"set {TOKEN_VARIABLE} to an API token, or pass --user if the cluster does not require login")
    if username is not None and token():
        raise Unsendable(f"both --user and {TOKEN_VARIABLE} name a user: use only one")
    if not (token().isascii() and token().isprintable()):
        invalid = f"{TOKEN_VARIABLE} contains a line break or another invalid character: check how it was copied"
        raise Unsendable(token_encoding_problem() or invalid)


@contextmanager
def open_client(urls: list[str], username: str | None, timeout_s: float | None) -> Iterator[SyncClient]:
    with SyncClient(urls, token=token(), timeout_s=timeout_s) as client:
        yield _as_user(client, username)


def _as_user(client: SyncClient, username: str | None) -> SyncClient:
    if username is None:
        return client
    user = client.find_user(username) if username.isprintable() else None
    if user is None:
        raise Unsendable(f"there is no user {username!r}")
    return client.as_user(user.user_id)


def report_failure(error: TelegraftError) -> int:
    if isinstance(error, RequestRejected) and error.reply.reason in NO_SESSION:
        return print_error(f"{NO_SESSION[error.reply.reason]}: set {TOKEN_VARIABLE} to a valid token", EXIT_FAILED)
    if isinstance(error, RequestInvalid) and error.status == 401:
        return print_error(f"{error} Check {TOKEN_VARIABLE}.", EXIT_FAILED)
    if isinstance(error, RequestRejected | NotDone | OutcomeUnknown):
        return print_error(error, EXIT_FAILED)
    return print_error(error)
