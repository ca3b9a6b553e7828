"""Common options and functions of the commands that talk to a running group."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Annotated

import typer

from impl.runtime.output import ERROR, EXIT_FAILED, EXIT_USAGE

if TYPE_CHECKING:
    from impl.client.operator import NodeApi

DEFAULT_CLUSTER = "http://127.0.0.1:8101"
"""The first node of a cluster that `telegraft cluster up` has made."""

URL_VARIABLE = "TELEGRAFT_URL"
"""Names the node to ask, in place of ``--cluster`` with each command."""

ClusterOption = Annotated[
    str, typer.Option("--cluster", metavar="URL", envvar=URL_VARIABLE, help="Any node of the group.")
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print the result as one JSON object on stdout.")]

TOKEN_VARIABLE = "TELEGRAFT_TOKEN"
"""A variable, not an option: other users of a machine see the options of its processes."""

NO_SESSION = {
    "session-needed": "everybody has to log in here",
    "session-ended": f"{TOKEN_VARIABLE} holds no token of an open session of this group",
}
"""Reasons for which a group refuses an operator who could log in."""


def token() -> str:
    """The token of the session in which the operator acts; empty without a session."""
    return os.environ.get(TOKEN_VARIABLE, "").strip()


def operate(url: str, work: Callable[[NodeApi], Awaitable[object]], *, in_session: bool = True) -> None:
    """Carry out ``work`` on a running group, and report its errors in words."""
    import trio

    from impl.client.connections import open_http
    from impl.client.operator import REQUEST_TIMEOUT_S, NodeApi, NoUrl, OperatorError
    from impl.transport.tls.certificates import CertificateUnusable

    async def run() -> None:
        async with open_http(REQUEST_TIMEOUT_S, token=token() if in_session else "") as http:
            await work(NodeApi(url, http))

    try:
        trio.run(run)
    except (NoUrl, CertificateUnusable) as error:
        ERROR.say(f"telegraft: {error}")
        raise typer.Exit(EXIT_USAGE) from error
    except OperatorError as error:
        words = str(error)
        if error.reason in NO_SESSION:
            named = "" if url == DEFAULT_CLUSTER else f" --cluster {url}"
            words = f"{NO_SESSION[error.reason]}: export {TOKEN_VARIABLE}=$(telegraft auth log-in USERNAME{named})"
        elif url == DEFAULT_CLUSTER:
            words += f". Without `--cluster URL`, which names any node of a group, {url} is asked"
        ERROR.say(f"telegraft: {words}")
        raise typer.Exit(EXIT_FAILED) from error
