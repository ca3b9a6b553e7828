"""Uploads and downloads the files of the terminal client, and tracks their progress."""

import os
import shlex
import stat
import tempfile
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, NamedTuple

import trio

from telegraft.impl.chat.commands import File, Posted
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import TelegraftError, Unsendable
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.ui.files import copy_for_upload, explain_full_quota, format_size
from telegraft.impl.ui.terminal.chat_state import ChatList
from telegraft.impl.ui.terminal.error_text import describe_error
from telegraft.impl.ui.terminal.text_layout import shorten

NAME_CELLS = 24

LONG_TEXT_NAME = "message.txt"


class Download(NamedTuple):
    chat_id: int
    file: File
    folder: Path


def parse_path(text: str) -> Path:
    """Read a path as typed, or quoted as a terminal inserts it for a dropped file."""
    if not os.path.exists(os.path.expanduser(text)):
        with suppress(ValueError):  # an unclosed quote, or several words
            (text,) = shlex.split(text)
    return Path(os.path.expanduser(text.replace("\0", "")))


class Transfers:
    """``changed`` is called when the screen needs a redraw, and ``notify`` with notices for the user."""

    def __init__(
        self, client: Client, chats: ChatList, changed: Callable[[], None], notify: Callable[[str], None]
    ) -> None:
        self.downloads: deque[Download] = deque()  # the first is in progress
        self._client = client
        self._chats = chats
        self._changed = changed
        self._notify = notify
        self._has_downloads = Wakeup()
        self._upload_progress = ""

    @property
    def progress(self) -> str:
        if self._upload_progress or not self.downloads:
            return self._upload_progress
        file = self.downloads[0].file
        return f"saving {shorten(file.name, NAME_CELLS)} ({format_size(file.size)})"

    async def send_file(self, chat_id: int, path: Path, *, txn_id: str) -> Posted:
        """Post a file. Raises ``OSError``, ``Unsendable``, or a node's rejection."""
        usage = await self._chats.retry(self._client.file_usage)
        with tempfile.TemporaryFile() as copy:
            await trio.to_thread.run_sync(_copy_regular_file, path, copy, usage.max_file_bytes, abandon_on_cancel=True)
            with explain_full_quota(usage):
                return await self._send(chat_id, path.name, copy, txn_id)

    async def send_long_text(self, chat_id: int, text: str, *, txn_id: str) -> Posted:
        usage = await self._chats.retry(self._client.file_usage)
        with explain_full_quota(usage):
            return await self._send(chat_id, LONG_TEXT_NAME, text.encode(), txn_id)

    async def _send(self, chat_id: int, name: str, content: bytes | IO[bytes], txn_id: str) -> Posted:
        show = partial(self._show_upload, name)
        show(0, 0)
        try:
            files = [(name, content)]
            return await self._chats.retry(self._client.send, chat_id, files=files, on_progress=show, txn_id=txn_id)
        finally:
            self._upload_progress = ""

    def _show_upload(self, name: str, sent_bytes: int, total_bytes: int) -> None:
        self._upload_progress = f"sending {shorten(name, NAME_CELLS)} {sent_bytes / max(total_bytes, 1):.0%}"
        self._changed()

    def save(self, chat_id: int, files: Iterable[File], folder: Path) -> None:
        self.downloads.extend(Download(chat_id, file, folder) for file in files)
        self._has_downloads.notify()

    async def run_downloads(self) -> None:
        """Background task: save the requested files, one at a time."""
        while True:
            await self._has_downloads.wait()
            while self.downloads:
                chat_id, file, folder = self.downloads[0]
                try:
                    path = await self._chats.retry(self._client.save_file, chat_id, file, folder.absolute())
                    self._notify(f"Saved {path}")
                except (TelegraftError, OSError) as error:
                    self._notify(f"{file.name} was not saved: {describe_error(error)}")
                self.downloads.popleft()


def _copy_regular_file(path: Path, copy: IO[bytes], max_bytes: int) -> None:
    if not stat.S_ISREG(path.stat().st_mode):  # a pipe or the terminal would hold up all later messages
        raise Unsendable("it is a folder, a pipe or a device, not a file")
    with path.open("rb") as source:
        copy_for_upload(path.name, source, copy, max_bytes)
