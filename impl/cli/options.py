"""Options and cluster access that several commands share."""

import codecs
import os
import shlex
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Annotated
lazy from urllib.parse import quote

import typer
lazy import trio

from telegraft.impl.http.header_formats import JOIN_FRAGMENT
from telegraft.impl.runtime.output import EXIT_FAILED, leaf_exceptions, print_error
from telegraft.impl.ui.links import ChatLink, parse_link
lazy from telegraft.impl.client.http.connections import open_http
lazy from telegraft.impl.client.operator import REQUEST_TIMEOUT_S, InvalidUrl, NodeApi, OperatorError
lazy from telegraft.impl.transport.tls.errors import CertificateUnusable

DEFAULT_CLUSTER = "http://127.0.0.1:8101"
"""The URL of node 1 in a default ``telegraft cluster up``."""

URL_VARIABLE = "TELEGRAFT_URL"
"""The environment variable that supplies the default for ``--cluster``."""

ClusterOption = Annotated[
    list[str] | None,
    typer.Option(
        "--cluster",
        metavar="URL",
        envvar=URL_VARIABLE,
        show_default=DEFAULT_CLUSTER,
        help="The URL of any node. Repeat it or separate URLs with commas to fail over.",
    ),
]
ConfigOption = Annotated[
    Path | None,
    typer.Option("--config", help="The node's configuration, a TOML file. Default: only TELEGRAFT_* variables."),
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print the result as one JSON object on stdout.")]
UserOption = Annotated[
    str | None, typer.Option("--user", metavar="USERNAME", help="The user to act as, if login is not required.")
]

TOKEN_VARIABLE = "TELEGRAFT_TOKEN"
"""The token has no command-line option, because other local users can see a process's arguments."""

NO_SESSION = {
    "session-needed": "this cluster requires login",
    "session-ended": f"{TOKEN_VARIABLE} is not the token of an open session of this cluster",
    "no-token": f"this command requires login, but {TOKEN_VARIABLE} is not set",
}
"""Rejection reasons that logging in would resolve, with their messages."""

OPEN_REGISTRATION = (
    "registration is open to anyone who reaches the cluster: create the first administrator if there is none, or "
    "close it with `telegraft auth close-registration`"
)


def token() -> str:
    """Return the operator's session token, or an empty string."""
    return os.environ.get(TOKEN_VARIABLE, "").lstrip("\ufeff").strip()


def token_encoding_problem() -> str:
    """Return a message if the token comes from a UTF-16 file. A shell drops the NUL bytes, but not the mark."""
    if os.fsencode(token()).startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return f"{TOKEN_VARIABLE} was read from a UTF-16 or UTF-32 file: save the file as UTF-8"
    return ""


def parse_chat_link(link: str, param_hint: str) -> ChatLink:
    """Parse a link to a chat or a message. A bare id is on the default node."""
    if JOIN_FRAGMENT in link:  # its secret must not be quoted
        raise typer.BadParameter(
            "use a join link with `telegraft auth register USERNAME --link`", param_hint=param_hint
        )
    parsed = parse_link(link)
    if parsed is None:
        raise typer.BadParameter(
            f"{link!r} is not a chat link, such as {DEFAULT_CLUSTER}/#1234567, or a chat's id", param_hint=param_hint
        )
    return parsed._replace(url=parsed.url or DEFAULT_CLUSTER)


def node_urls(cluster: str | Sequence[str] | None, default: str = DEFAULT_CLUSTER) -> list[str]:
    """Return the URLs in the values of ``--cluster``, each of which may hold several, separated by commas."""
    if cluster is None:
        return [default]
    text = cluster if isinstance(cluster, str) else ",".join(cluster)
    return text.replace(",", " ").split() or [text]  # an empty value is an invalid URL, not a request for the default


def operate[T](
    cluster: str | Sequence[str] | None, work: Callable[[NodeApi], Awaitable[T]], *, in_session: bool = True
) -> T:
    """Call ``work`` with an API client for the nodes of ``--cluster`` and return its result. On error, print it and
    exit."""
    if in_session and (problem := token_encoding_problem()):
        raise typer.Exit(print_error(problem))

    urls = node_urls(cluster)
    bearer = quote(os.fsencode(token())) if in_session else ""  # a valid token is unchanged; any other fits in a header

    async def run() -> T:
        async with open_http(REQUEST_TIMEOUT_S, token=bearer) as http:
            return await work(NodeApi(urls, http))

    try:
        return trio.run(run)
    except BaseExceptionGroup as group:  # from concurrent requests
        unusable, others = group.split(CertificateUnusable)
        if unusable is None or others is not None:
            raise
        raise typer.Exit(print_error(leaf_exceptions(unusable)[0])) from group
    except (InvalidUrl, CertificateUnusable) as error:
        raise typer.Exit(print_error(error)) from error
    except OperatorError as error:
        reason = error.reason
        if error.status == 401 and in_session and not reason:
            reason = "session-ended" if bearer else "no-token"
        raise typer.Exit(print_error(_with_advice(str(error), reason, urls), EXIT_FAILED)) from error


def _with_advice(message: str, reason: str, urls: list[str]) -> str:
    """Return the message for a failed request, with how to log in or how to choose another node."""
    if reason in NO_SESSION:
        named = "" if urls == [DEFAULT_CLUSTER] else f" --cluster {shlex.quote(','.join(urls))}"
        return f"{NO_SESSION[reason]}: export {TOKEN_VARIABLE}=$(telegraft auth log-in USERNAME{named})"
    if urls == [DEFAULT_CLUSTER] and not reason:
        return f"{message}. The default node is {DEFAULT_CLUSTER}; use `--cluster URL` to choose another"
    return message
