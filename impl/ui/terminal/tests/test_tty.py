"""The UI on a pseudo-terminal."""

import os
import signal
import sys
import termios

import pytest
import trio

from telegraft.impl.client.client import Client
from telegraft.impl.client.tests.nodes import serving
from telegraft.impl.ui.terminal import tty
from telegraft.impl.ui.terminal.line_editor import LineEditor
from telegraft.impl.ui.terminal.tty import run_ui


@pytest.mark.long
@pytest.mark.parametrize("end", ["key", "signal", "cancel"])
async def test_the_terminal_is_restored_after_any_exit(end, monkeypatch):
    master, device = os.openpty()
    shown = bytearray()
    forgotten = trio.Event()
    forget_escape = LineEditor.forget_escape
    monkeypatch.setattr(tty, "ESCAPE_TIMEOUT_S", 0.01)
    monkeypatch.setattr(LineEditor, "forget_escape", lambda self: (forget_escape(self), forgotten.set()))

    async def read_until(text):
        with trio.fail_after(20):
            while text not in shown:
                await trio.lowlevel.wait_readable(master)
                shown.extend(os.read(master, 65536))

    with open(master, "wb", buffering=0) as keyboard, open(device, "w") as terminal, monkeypatch.context() as patch:  # noqa: ASYNC230
        patch.setattr(sys, "stdin", terminal)
        patch.setattr(sys, "stdout", terminal)
        termios.tcsetwinsize(terminal, (6, 40))
        before = termios.tcgetattr(terminal)
        keyboard.write(b"password\n")
        await read_until(b"password")
        async with serving(1) as nodes, Client(nodes.urls) as client, trio.open_nursery() as nursery:
            nursery.start_soon(run_ui, client.as_user(nodes.service.ann), "ann", None)
            await read_until(b"bob joined")
            keyboard.write(b"draft")
            await read_until(b"> draft")
            keyboard.write(b"\x1b")
            with trio.fail_after(20):
                await forgotten.wait()
            keyboard.write(b"board")  # not Alt+B
            await read_until(b"> draftboard")
            if end == "key":
                keyboard.write(b"\x03")
            elif end == "signal":
                assert signal.getsignal(signal.SIGTERM) != signal.SIG_DFL
                signal.raise_signal(signal.SIGTERM)
            else:
                nursery.cancel_scope.cancel()
        await read_until(b"\x1b[?7h\x1b[?2004l\x1b[?1049l")
        assert termios.tcgetattr(terminal) == before
        assert shown.count(b"password") == 1  # its echo
