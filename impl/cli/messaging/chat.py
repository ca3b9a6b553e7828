"""``telegraft chat``: discovers the cluster's nodes, logs in and starts the terminal client."""

import sys
from concurrent.futures import ThreadPoolExecutor
from getpass import getpass
from importlib import import_module
from typing import Final

import trio

from telegraft.impl.client.attempts.node_selection import NodeSelector
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.http.origins import is_among
from telegraft.impl.runtime.output import print_error, print_warning, report_errors
from telegraft.impl.ui.terminal.login import ChatStartError, log_in
lazy from telegraft.impl.ui.terminal.tty import run_ui

DISCOVERY_TIMEOUT_S: Final = 120.0
"""How long to retry discovery, since nodes may be starting or partitioned."""

PAUSE_S: Final = 1.0
"""The delay between retries."""

LOGOUT_TIMEOUT_S: Final = 2.0


def main(urls: list[str], username: str, chat_id: int | None) -> int:
    """Run ``telegraft chat`` and return the exit status."""

    async def run() -> int:
        timeout_s = DISCOVERY_TIMEOUT_S if sys.stdin.isatty() else 0.0  # fail fast when not interactive
        return await chat(await all_nodes(urls, timeout_s), username, chat_id)

    try:
        NodeSelector(urls)
    except ValueError as error:
        return print_error(error)
    try:
        return trio.run(run)
    except BaseException as error:
        return report_errors(
            error, (ChatStartError, RequestInvalid, RequestRejected), (NotDone, OutcomeUnknown, OSError)
        )


async def chat(urls: list[str], username: str, chat_id: int | None) -> int:
    """Log in, run the UI, and return the exit status. Raises ``ChatStartError`` and client errors."""
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise ChatStartError("the chat client requires a terminal; from a program, use telegraft.Client")
    async with Client(urls) as client:
        session = await log_in(client, username, _ask_password)
        try:
            controller = await run_ui(session, username, chat_id)
            for text in controller.unsent():
                print(f"Possibly not sent: {text}")
            for download in controller.transfers.downloads:
                print(f"Not saved: {download.file.name!r}")
            return controller.exit_status
        finally:
            with trio.move_on_after(LOGOUT_TIMEOUT_S, shield=True):
                await session.log_out()


def _ask_password(prompt: str) -> str:
    """Read a password, and import the UI while the user types. The import ends before this thread runs other code."""
    with ThreadPoolExecutor(1) as pool:
        pool.submit(import_module, "telegraft.impl.ui.terminal.tty")
        return getpass(prompt)


async def all_nodes(urls: list[str], timeout_s: float) -> list[str]:
    """Ask the cluster for its nodes' URLs and return them after ``urls``. Retry for ``timeout_s``, then raise.

    If none of ``urls`` is a member's, they may be a proxy's, and the members' internal addresses are left out.
    """
    give_up_s = trio.current_time() + timeout_s
    is_reported = False
    async with Client(urls) as client:
        while True:
            try:
                others = (await client.status()).peers.values()
            except (NotDone, OutcomeUnknown) as error:
                if trio.current_time() >= give_up_s:
                    raise
                if not is_reported:
                    print_warning(f"{error}\ntrying again; --cluster URL names other nodes")
                is_reported = True
                await trio.sleep(PAUSE_S)
            else:
                is_direct = any(is_among(url, others) for url in urls)
                return [*urls, *(url for url in others if is_direct and url and url not in urls)]
