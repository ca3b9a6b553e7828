"""Connects the terminal UI to a TTY: raw mode, key input, signals and drawing.

Lines are written whole through prompt_toolkit's output. Its renderer is not used, because it counts cells by code
points (six for a family emoji that takes two), and takes quadratic time to scroll a long input line.
"""

import os
import signal
import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

import trio
from prompt_toolkit.input.vt100 import raw_mode
from prompt_toolkit.output import Output, create_output
from prompt_toolkit.styles import Style

from telegraft.impl.client.client import Client
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.ui.terminal.controller import Controller
from telegraft.impl.ui.terminal.key_bindings import bind_keys
from telegraft.impl.ui.terminal.screen import Screen

READ_BYTES = 1024
"""As in prompt_toolkit, whose parser recurses for each paste in one read."""

ESCAPE_TIMEOUT_S = 1.0
"""A key that follows Esc within this time counts as pressed with Alt."""

_attributes = cache(Style([]).get_attrs_for_style_str)


async def run_ui(session: Client, username: str, chat_id: int | None) -> Controller:
    """Run the UI until the user quits, and return its controller, which knows what is unfinished."""
    changed = Wakeup()
    controller = Controller(session, username, changed.notify)
    bind_keys(controller)
    output = create_output(sys.stdout)

    async def draw() -> None:
        while True:
            _draw(output, controller)
            await changed.wait()

    async def handle_signals() -> None:
        async for number in signals:
            if number == signal.SIGWINCH:
                changed.notify()
            else:
                controller.exit_status = 128 + number
                controller.has_ended.set()

    async def read_keys() -> None:
        data = b""
        while True:
            if data == b"\x1b":
                with trio.move_on_after(ESCAPE_TIMEOUT_S) as pause:
                    await trio.lowlevel.wait_readable(sys.stdin)
                if pause.cancelled_caught:
                    controller.line.forget_escape()
            await trio.lowlevel.wait_readable(sys.stdin)
            data = os.read(sys.stdin.fileno(), READ_BYTES)
            if not data:
                controller.has_ended.set()
                return
            controller.line.feed(data)
            changed.notify()

    with trio.open_signal_receiver(signal.SIGWINCH, signal.SIGTERM) as signals, _full_screen(output):
        async with trio.open_nursery() as nursery:
            for task in (draw, handle_signals, read_keys):
                nursery.start_soon(task)
            await controller.run(chat_id)
            nursery.cancel_scope.cancel()
    return controller


@contextmanager
def _full_screen(output: Output) -> Iterator[None]:
    with raw_mode(sys.stdin.fileno()):
        termios.tcflush(sys.stdin, termios.TCIFLUSH)  # a password that was typed twice must not become a message
        output.enter_alternate_screen()
        output.enable_bracketed_paste()
        output.disable_autowrap()  # or a character that is drawn wider than expected would shift the other lines
        try:
            yield
        finally:
            output.enable_autowrap()
            output.disable_bracketed_paste()
            output.quit_alternate_screen()
            output.flush()


def _draw(output: Output, controller: Controller) -> None:
    size = output.get_size()
    lines, column = Screen(size.columns, size.rows).draw(controller.view(), controller.scroll)
    output.hide_cursor()
    for row, line in enumerate(lines[-size.rows :], 1):
        output.cursor_goto(row, 1)
        output.erase_end_of_line()  # erasing after a full line would take its last cell
        for style, text in line:
            output.set_attributes(_attributes(style), output.get_default_color_depth())
            output.write(text)
        output.reset_attributes()
    output.cursor_goto(size.rows, column + 1)
    output.show_cursor()
    output.flush()
    controller.chats.on_drawn()
