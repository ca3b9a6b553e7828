"""``telegraft model explore``: a page on this machine on which a specification is explored by hand."""

from __future__ import annotations

import json
import signal
import sys
from pathlib import Path as File
from typing import TYPE_CHECKING, Annotated

import typer

from impl.cli.options import JsonOption
from model_checks.cli.exit_codes import NoAnswer

if TYPE_CHECKING:
    import trio

DEFAULT_PORT = 8190


PathOption = Annotated[
    File | None, typer.Option("--path", metavar="FILE", help="Begin at the end of this path.", show_default=False)
]


def explore(
    profile: Annotated[str, typer.Option("--profile", help="Which specification, with which constants.")] = "",
    deep: Annotated[bool, typer.Option("--deep", help="The profile in its deep size, not in that of CI.")] = False,
    path: PathOption = None,
    port: Annotated[int, typer.Option("--port", min=0, max=65535, help="0: any that is free.")] = DEFAULT_PORT,
    as_json: JsonOption = False,
) -> None:
    """Explore a specification by hand, on a page that only this machine can open, until Ctrl-C."""
    import trio

    from model_checks.cli.input_files import read_path
    from model_checks.cli.profile_lookup import find
    from model_checks.cli.state_browser.page import address
    from model_checks.cli.state_browser.server import PortInUse, serve_browser
    from model_checks.cli.state_browser.walk import StateBrowser

    if bool(profile) == (path is not None):
        raise NoAnswer("say either --profile NAME or --path FILE")
    if path is not None:
        subject, walked = read_path(path)
        browser = StateBrowser(subject)
        start = address(browser.choices_of(walked))
    else:
        try:
            browser, start = StateBrowser(find(profile, "deep" if deep else "ci")), "/"
        except LookupError as error:
            raise NoAnswer(str(error.args[0])) from None

    def started(url: str) -> None:
        if as_json:
            print(json.dumps({"url": url + start, "profile": browser.subject.profile}), flush=True)
        words = f"{browser.subject.profile} is explored at {url}{start} (Ctrl-C ends it)"
        print(words, file=sys.stderr if as_json else sys.stdout, flush=True)

    async def run() -> None:
        shutdown = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(set_at_signal, shutdown)
            try:
                await serve_browser(browser, port, started=started, shutdown=shutdown)
            except PortInUse as error:
                failures.append(str(error))
            nursery.cancel_scope.cancel()

    failures: list[str] = []
    trio.run(run)
    if failures:
        raise NoAnswer(failures[0])


async def set_at_signal(event: trio.Event) -> None:
    """Set the event at Ctrl-C or SIGTERM."""
    import trio

    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async for _ in signals:
            event.set()
