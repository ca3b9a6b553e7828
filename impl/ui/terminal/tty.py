"""Connects the terminal UI to a TTY: raw mode, key input, resizing and drawing."""

from __future__ import annotations

import os
import signal
import sys
import termios
import tty
from collections.abc import Iterator
from contextlib import contextmanager

import trio

from telegraft.impl.client.client import Client
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.ui.terminal.controller import Controller
from telegraft.impl.ui.terminal.line_editor import MAX_PASTE_CHARACTERS, KeyDecoder
from telegraft.impl.ui.terminal.login import ChatStartError, log_in
from telegraft.impl.ui.terminal.screen import Screen

ENTER_UI = "\x1b[?1049h\x1b[?2004h\x1b[?7l"
"""Enables the alternate screen and bracketed paste. Disables automatic wrapping, so that a character that the terminal
draws wider than expected cannot shift the other lines."""

LEAVE_UI = "\x1b[?7h\x1b[?2004l\x1b[?1049l"


@contextmanager
def _raw_mode(descriptor: int) -> Iterator[None]:
    """Put the terminal in raw mode for the duration of the block."""
    before = termios.tcgetattr(descriptor)
    tty.setraw(descriptor)
    _write(ENTER_UI)
    try:
        yield
    finally:
        _write(LEAVE_UI)
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


def _write(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


async def chat(urls: list[str], username: str, chat_id: int | None) -> None:
    """Log in and run the UI until the user quits. Raises ``ChatStartError`` and client errors."""
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise ChatStartError("the chat client requires a terminal; from a program, use telegraft.Client")
    async with Client(urls) as client:
        session = await log_in(client, username)
        try:
            with _raw_mode(sys.stdin.fileno()):
                controller = await _run_ui(session, username, chat_id)
            for text in controller.unsent():
                print(f"Possibly not sent: {text}")
            for download in controller.transfers.downloads:
                print(f"Not saved: {download.file.name!r}")
        finally:
            with trio.move_on_after(2, shield=True):
                await session.log_out()


async def _run_ui(session: Client, username: str, chat_id: int | None) -> Controller:
    """Run the UI until the user quits, and return its controller, which knows what is unfinished."""
    changed = Wakeup()
    controller = Controller(session, username, changed.notify)

    async def draw() -> None:
        while True:
            screen = Screen(*os.get_terminal_size(sys.stdout.fileno()), colors="NO_COLOR" not in os.environ)
            lines, column = screen.draw(controller.view(), controller.scroll)
            drawn = "\r\n".join(f"\x1b[K{line}" for line in lines)  # erasing after a full line would take its last cell
            _write(f"\x1b[?25l\x1b[H{drawn}\x1b[{len(lines)};{column + 1}H\x1b[?25h")
            controller.chats.on_drawn()
            await changed.wait()

    async def resize() -> None:
        with trio.open_signal_receiver(signal.SIGWINCH) as signals:
            async for _ in signals:
                changed.notify()

    async def read_keys() -> None:
        keys = KeyDecoder()
        descriptor = sys.stdin.fileno()
        while True:
            await trio.lowlevel.wait_readable(descriptor)
            data = os.read(descriptor, 4096)
            if not data:
                controller.has_ended.set()
                return
            for key in keys.feed(data):
                handle_key(controller, key)
            changed.notify()

    async with trio.open_nursery() as nursery:
        for task in (draw, resize, read_keys):
            nursery.start_soon(task)
        await controller.run(chat_id)
        nursery.cancel_scope.cancel()
    return controller


def handle_key(controller: Controller, key: str) -> None:
    """Apply a key press: quit, switch chats, scroll, or edit and submit the input line."""
    match key:
        case "ctrl-c" | "ctrl-d":
            controller.has_ended.set()
        case "tab" | "back-tab":
            controller.chats.show_next(1 if key == "tab" else -1)
        case "page-up":
            controller.scroll.move(1)
        case "page-down":
            controller.scroll.move(-1)
        case "paste-too-long":
            too_long = f"the text has more than {MAX_PASTE_CHARACTERS:,} characters"
            controller.notify(f"Nothing was pasted: {too_long}. Save it as a file, and /attach that.")
        case "enter" if excess := controller.excess_characters():
            remedy = "Ctrl-F sends it as a file" if controller.has_long_message() else "Shorten the text"
            controller.notify(f"Not sent: {excess:,} characters too many. {remedy}; Ctrl-U clears it.")
        case "send-as-file" if controller.has_long_message():
            controller.enter(controller.line.submit())
        case _:
            text = controller.line.key(key)
            controller.on_typing()
            if text is not None:
                controller.enter(text)
