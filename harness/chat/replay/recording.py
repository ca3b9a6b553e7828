"""Collects during a real run what ``run_check`` needs afterward."""

from collections.abc import Collection, Mapping
from pathlib import Path
from uuid import uuid4

import httpx2
import msgspec

from telegraft.harness.chat.cluster import ENTRIES_SUFFIX
from telegraft.harness.chat.replay.guests import ANYONE, Arrivals, Influence
from telegraft.harness.chat.replay.log_file import merge_copies
from telegraft.harness.chat.replay.request_file import RecordingTransport
from telegraft.harness.chat.replay.run_check import find_influence
from telegraft.harness.chat.replay.run_files import (
    CONNECTION_MARK,
    GUESTS_MARK,
    INFLUENCE_MARK,
    LOG_FILE,
    RECORDING_MARK,
    REQUESTS_FILE,
    RecordWriter,
)
from telegraft.harness.workloads.recorder import Recorder


class Recording:
    """The requests and the log of the run in ``folder``. Call ``finish`` after its nodes have stopped."""

    def __init__(self, folder: Path, recorder: Recorder) -> None:
        self._folder = folder
        self._recorder = recorder
        self._run_id = uuid4().hex
        self._requests = RecordWriter(folder / REQUESTS_FILE, self._run_id)
        self._guests = Arrivals()
        self.has_seen_guests = False
        """Whether anyone has connected to an address for guests."""
        self.unread_chats: Collection[int] = ()
        """The chats that no recorded client reads."""
        recorder.observe(RECORDING_MARK, {"run": self._run_id})

    def recorded(self, transport: httpx2.AsyncBaseTransport, urls: Mapping[int, str]) -> RecordingTransport:
        """Return a transport that records the requests that it sends to these nodes."""
        return RecordingTransport(transport, self._requests.write, self._recorder.now_ns, urls)

    def admit_guests(self) -> None:
        """Note that clients whose requests are not recorded may write from now on, as users of their own."""
        self._guests.add(self._recorder.now_ns(), "")
        self._recorder.observe(GUESTS_MARK, {})

    def note_guest_connection(self) -> None:
        """Note that a guest has connected, who may write as any user from now on."""
        if not self.has_seen_guests:
            self.has_seen_guests = True
            self._guests.add(self._recorder.now_ns(), ANYONE)
            self._recorder.observe(CONNECTION_MARK, {})

    def finish(self) -> None:
        self._requests.close()
        copies = sorted(path for path in (self._folder / "nodes").iterdir() if path.suffix == ENTRIES_SUFFIX)
        merge_copies(copies, self._folder / LOG_FILE, self._run_id, self.unread_chats)
        for path in copies:
            path.unlink()

        # A bulk writer counts as a guest, but its chats are known. Without this, a copy of the history is unknown.
        if self.unread_chats and not self.has_seen_guests:
            self.note_influence(Influence(chats=set(map(str, self.unread_chats))))

    def find_influence(self, deadline_s: float) -> Influence | None:
        """After ``finish``, return what guests have changed, or None if the replay of the log fails. This is slow."""
        return find_influence(self._folder, self._run_id, self._guests, deadline_s)

    def note_influence(self, influence: Influence) -> None:
        self._recorder.observe(INFLUENCE_MARK, msgspec.to_builtins(influence, order="deterministic"))
