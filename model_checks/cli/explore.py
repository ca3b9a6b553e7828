"""``telegraft model explore``: serves the state browser, for stepping through a specification by hand."""

import json
import signal
import sys
from pathlib import Path as File
from typing import Annotated

import typer
lazy import trio

from telegraft.impl.cli.options import JsonOption
from telegraft.model_checks.cli.common import CommandError, parse_size
from telegraft.model_checks.cli.saved_paths import ModelOption, find_model, read_path, running_model
from telegraft.model_checks.model_source import load_model
lazy from telegraft.model_checks.cli.state_browser.app import PortInUse, serve_browser
lazy from telegraft.model_checks.cli.state_browser.page import url_for
lazy from telegraft.model_checks.cli.state_browser.path_replay import StateBrowser

DEFAULT_PORT = 8190


PathOption = Annotated[
    File | None, typer.Option("--path", metavar="FILE", help="Start at the end of this path.", show_default=False)
]


def explore_command(
    profile: Annotated[str, typer.Option("--profile", help="The model to explore.")] = "",
    size: Annotated[str, typer.Option(metavar="ci|deep", help="The profile's size.")] = "ci",
    path: PathOption = None,
    port: Annotated[
        int, typer.Option("--port", metavar="PORT", min=0, max=65535, help="Port; 0 picks a free one.")
    ] = DEFAULT_PORT,
    as_json: JsonOption = False,
    source: ModelOption = None,
) -> None:
    """Step through a specification in a web browser. Serves on loopback until Ctrl-C.

    Examples:
        telegraft model explore --profile election
        telegraft model explore --path path.json
    """
    if bool(profile) == (path is not None or source is not None):
        raise CommandError("give either --profile NAME or --path FILE, or --model MODEL.py for your own model")

    start = "/"
    if path is not None:
        with running_model(source):
            model, saved = read_path(path, source)
        browser = StateBrowser(model)
        start = url_for(browser.choices_of(saved))
    elif source is not None:
        with running_model(source):
            browser = StateBrowser(load_model(source))
    else:
        try:
            browser = StateBrowser(find_model(profile, parse_size(size)))
        except LookupError as error:
            raise CommandError(str(error.args[0])) from None

    def started(url: str) -> None:
        if as_json:
            print(json.dumps({"url": url + start, "profile": browser.model.profile}), flush=True)
        message = f"Exploring {browser.model.profile} at {url}{start} (Ctrl-C to stop)"
        print(message, file=sys.stderr if as_json else sys.stdout, flush=True)

    async def set_on_signal(event: trio.Event) -> None:
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            async for _ in signals:
                event.set()

    async def run() -> None:
        shutdown = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(set_on_signal, shutdown)
            await serve_browser(browser, port, started=started, shutdown=shutdown)
            nursery.cancel_scope.cancel()

    try:
        trio.run(run)
    except* PortInUse as errors:
        raise CommandError(str(errors.exceptions[0])) from None
