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

from impl.client.client import Client
from impl.ui.terminal.controller import Talk
from impl.ui.terminal.keys import Keys
from impl.ui.terminal.login import ChatStartError, log_in
from impl.ui.terminal.screen import Screen

__all__ = ["ChatStartError", "chat", "press"]

BEGIN = "\x1b[?1049h\x1b[?2004h"
"""Enables the alternate screen and bracketed paste."""

END = "\x1b[?2004l\x1b[?1049l"


@contextmanager
def _raw_mode(descriptor: int) -> Iterator[None]:
    """Put the terminal in raw mode for the duration of the block."""
    before = termios.tcgetattr(descriptor)
    tty.setraw(descriptor)
    _write(BEGIN)
    try:
        yield
    finally:
        _write(END)
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


def _write(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


async def chat(urls: list[str], username: str, chat_id: int | None) -> None:
    """Log in and run the UI until the user quits. Raises ``ChatStartError`` and client errors."""
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise ChatStartError("this needs a terminal; programs use telegraft.Client")
    async with Client(urls) as client:
        session = await log_in(client, username)
        try:
            with _raw_mode(sys.stdin.fileno()):
                unsent = await _talk(session, username, chat_id)
            for text in unsent:
                print(f"Possibly not sent: {text}")
        finally:
            with trio.move_on_after(2, shield=True):
                await session.log_out()


async def _talk(session: Client, username: str, chat_id: int | None) -> list[str]:
    """Run the UI and return the unacknowledged lines."""
    changed = trio.Event()

    def change() -> None:
        changed.set()

    talk = Talk(session, username, change)

    async def draw() -> None:
        nonlocal changed
        while True:
            changed = trio.Event()
            screen = Screen(*os.get_terminal_size(sys.stdout.fileno()), colours="NO_COLOR" not in os.environ)
            lines, column = screen.draw(talk.view(), talk.place)
            drawn = "\r\n".join(f"{line}\x1b[K" for line in lines)
            _write(f"\x1b[?25l\x1b[H{drawn}\x1b[{len(lines)};{column + 1}H\x1b[?25h")
            await changed.wait()

    async def resize() -> None:
        with trio.open_signal_receiver(signal.SIGWINCH) as signals:
            async for _ in signals:
                change()

    async def read_keys() -> None:
        keys, descriptor = Keys(), sys.stdin.fileno()
        while True:
            await trio.lowlevel.wait_readable(descriptor)
            data = os.read(descriptor, 4096)
            if not data:
                talk.has_ended.set()
                return
            for key in keys.feed(data):
                press(talk, key)
            change()

    async with trio.open_nursery() as nursery:
        for task in (draw, resize, read_keys):
            nursery.start_soon(task)
        await talk.run(chat_id)
        nursery.cancel_scope.cancel()
    return talk.unsent()


def press(talk: Talk, key: str) -> None:
    """Handle one key."""
    match key:
        case "ctrl-c" | "ctrl-d":
            talk.has_ended.set()
        case "tab" | "back-tab":
            talk.chats.show_next(1 if key == "tab" else -1)
        case "page-up":
            talk.place.scrolled += 10
            talk.chats.read_back()
        case "page-down":
            talk.place.scrolled = max(talk.place.scrolled - 10, 0)
        case _:
            text = talk.line.key(key)
            talk.types()
            if text is not None:
                talk.enter(text)
