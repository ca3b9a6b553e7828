"""Collects during a real run what ``run_check`` needs afterward."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from uuid import uuid4

import httpx2

from harness.chat.cluster import ENTRIES_SUFFIX
from harness.chat.replay.log_file import merge_copies
from harness.chat.replay.request_file import USER_AGENT, RecordingTransport
from harness.chat.replay.run_files import GUESTS_MARK, LOG_FILE, RECORDING_MARK, REQUESTS_FILE, RecordWriter
from harness.run.recorder import Recorder


class Recording:
    """The requests and the log of the run in ``folder``. Call ``finish`` after its nodes have stopped."""

    def __init__(self, folder: Path, recorder: Recorder) -> None:
        self._folder = folder
        self._recorder = recorder
        self._run_id = uuid4().hex
        self._requests = RecordWriter(folder / REQUESTS_FILE, self._run_id)
        self._has_guests = False
        recorder.observe(RECORDING_MARK, {"run": self._run_id})

    def recorded(self, transport: httpx2.AsyncBaseTransport, urls: Mapping[int, str]) -> RecordingTransport:
        """Return a transport that records the requests that it sends to these nodes."""
        return RecordingTransport(transport, self._requests.write, self._recorder.now_ns, urls)

    def admit_guests(self) -> None:
        """Note that clients whose requests are not recorded may write from now on, as users of their own."""
        if not self._has_guests:
            self._has_guests = True
            self._recorder.observe(GUESTS_MARK, {})

    def watch_for_guests(self, chunk: bytes) -> None:
        """Admit guests if these bytes, on their way to a node, begin a write that is not recorded."""
        if chunk.startswith((b"POST /", b"PUT /", b"DELETE /")) and USER_AGENT.encode() not in chunk:
            self.admit_guests()

    def finish(self) -> None:
        self._requests.close()
        copies = sorted((self._folder / "nodes").glob(f"*{ENTRIES_SUFFIX}"))
        merge_copies(copies, self._folder / LOG_FILE, self._run_id)
        for path in copies:
            path.unlink()
