"""Executes operations through a user's program, which answers each line of JSON with one line.

A program may take seconds to start, so it outlives errors and timeouts. It never has two requests at once: a late
answer is read and discarded before the next request, so it cannot be taken for that one's.

A second answer to one request does get taken for the next one's. That shows only later, when an answer is left over.
"""

import json
import math
import os
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import trio

from telegraft.harness.cluster.log_errors import LINES_READ, exception_line
from telegraft.harness.cluster.log_reading import last_lines, written_bytes
from telegraft.harness.cluster.process_tree import ProcessTree
from telegraft.harness.message import joined, one_line
from telegraft.harness.systems.reply_limits import MAX_REPLY_BYTES, TOO_LARGE, ReplyRefused, recordable
from telegraft.harness.systems.service.commands import Invocation
from telegraft.harness.systems.service.description import HEALTHY, LEADER
from telegraft.harness.systems.service.replies import QUOTED_COLUMNS, decoded
from telegraft.harness.systems.system import NotDone, UnknownOutcome
from telegraft.harness.workloads.adapter_error import AdapterError

PIPE_BYTES = 64 * 1024

BYTE_ORDER_MARK = "\ufeff"

FLUSH_S = 1.0
"""Time for a program to write what it has buffered, once its input has ended."""

ONE_LINE = 'Write one line such as {"type": "ok", "value": 1} for each request, and all other output to stderr'

BUFFERED = joined(
    "the client answered only when its input ended",
    "It must read one line at a time, end each answer with a newline, and flush its output",
)


class _Exited(Exception):
    """The program's output has ended."""


class ProgramSettings(NamedTuple):
    command: Sequence[str]
    directory: Path
    environment: Mapping[str, str]
    log: Path  # for its stderr
    first_answer_s: float  # after this time without an answer, the program is replaced
    answer_s: float  # the same, once it has answered
    may_buffer: Callable[[], bool] = lambda: True  # False once any copy of the program has answered


class ClientProgram:
    """A client of one node."""

    def __init__(self, settings: ProgramSettings, host: str) -> None:
        self.host = host
        self._settings = settings
        self._tree: ProcessTree | None = None
        self._requests: trio.lowlevel.FdStream
        self._answers: trio.lowlevel.FdStream
        self._received = bytearray()
        self._has_answered = False
        self._due_s: float | None = None  # set while an answer is outstanding
        self._has_served_workload = False
        self._log_offset = 0  # the size of the log when the program started
        self._started_s = 0.0

        self.start_s = math.inf
        """The shortest time from a start of the program to its first response."""
        self.extra_answer = ""
        """A quotation of an answer without a request, if the history may have other answers that are misplaced."""

    async def prepare(self) -> None:
        """Wait until the program can take a request. Start or replace it if necessary.

        Raises ``ReplyRefused`` if a late answer is beyond the limits.
        """
        if self._due_s is not None:
            with trio.move_on_at(self._due_s), suppress(_Exited):
                await self._receive()
        if self._due_s is not None and not self._has_answered and self._settings.may_buffer():
            await self._check_buffering()
        if self._due_s is not None or self._tree is None or self._tree.process.poll() is not None:
            self.close()
            self._start()

    async def _check_buffering(self) -> None:
        """End the input of a program that has never answered. Raises ``AdapterError`` if that brings out an answer."""
        self._take_output()
        if self._received.endswith(b"\n"):
            return  # it is only late

        self._requests.close()
        self._due_s = -math.inf  # if this is canceled, the program must still be replaced
        with trio.move_on_after(FLUSH_S):
            async for chunk in self._answers:
                self._received += chunk
                if len(self._received) > MAX_REPLY_BYTES:
                    return
            answer = _parse(self._received.strip())
            if answer and answer["type"] == "ok":  # an error may be due to the end of the input
                raise AdapterError(BUFFERED)

    async def ask(self, f: str, key: str | None, value: Any) -> Any:
        self._take_output()
        if self._received.strip():
            raise AdapterError(joined(f"the client wrote {_quoted(self._received)} without a request", ONE_LINE))

        self._has_served_workload |= f not in (HEALTHY, LEADER)
        limit_s = self._settings.answer_s if self._has_answered else self._settings.first_answer_s
        self._due_s = trio.current_time() + limit_s
        with suppress(trio.BrokenResourceError):  # it has exited, which the answer will show
            await self._requests.send_all(json.dumps({"f": f, "key": key, "value": value}).encode() + b"\n")

        try:
            answer = await self._receive()
        except _Exited:
            raise UnknownOutcome(self._describe_exit()) from None
        if answer["type"] == "ok":
            return answer.get("value")
        answer = recordable(answer)
        error = NotDone if answer["type"] == "fail" else UnknownOutcome
        raise error(str(answer.get("error") or f"the client answered {json.dumps(answer)}"))

    async def _receive(self) -> dict[str, Any]:
        try:
            while not (line := (await self._receive_line()).strip()):
                pass
            answer = _parse(line)
        except ReplyRefused:
            self.close()  # the rest of the line must not be taken for an answer
            raise

        if answer is None:
            raise AdapterError(joined(f"the client wrote {_quoted(line)}", ONE_LINE))

        self._due_s = None
        self._has_answered = True
        self.start_s = min(self.start_s, trio.current_time() - self._started_s)
        return answer

    async def _receive_line(self) -> bytearray:
        end = self._received.find(b"\n")
        while end < 0 and len(self._received) <= MAX_REPLY_BYTES:
            chunk = await self._answers.receive_some()
            if not chunk:
                raise _Exited
            self._received += chunk
            end = self._received.find(b"\n", -len(chunk))
        if not 0 <= end <= MAX_REPLY_BYTES:
            raise ReplyRefused(TOO_LARGE)

        line = self._received[:end]
        del self._received[: end + 1]
        return line

    def _describe_exit(self) -> str:
        log = self._settings.log
        error = ""
        with suppress(OSError):
            error = exception_line("\n".join(last_lines(log, LINES_READ, self._log_offset)))
        return f"the client exited without an answer; see {log}" + (f", which has: {error}" if error else "")

    def _take_output(self) -> None:
        """Receive what the program has written so far, without waiting."""
        with suppress(BlockingIOError):
            self._received += os.read(self._answers.fileno(), PIPE_BYTES)

    def _note_extra_answer(self) -> None:
        self._take_output()
        answers = list(filter(_is_answer, self._received.splitlines()))
        expected = 0 if self._due_s is None else 1
        if len(answers) > expected and self._has_served_workload:
            self.extra_answer = self.extra_answer or _quoted(answers[-1])

    def _start(self) -> None:
        settings = self._settings
        their_input, requests = os.pipe()
        answers, their_output = os.pipe()
        self._requests = trio.lowlevel.FdStream(requests)
        self._answers = trio.lowlevel.FdStream(answers)
        self._received = bytearray()
        self._has_answered = False
        self._started_s = trio.current_time()

        invocation = Invocation(settings.command, settings.directory, settings.environment)
        try:
            with settings.log.open("ab") as log:
                self._log_offset = written_bytes(settings.log)
                self._tree = invocation.start(their_input, their_output, log.fileno())
        except OSError as error:
            raise AdapterError(f"the client {settings.command[0]} cannot be started: {error}") from error
        finally:
            os.close(their_input)
            os.close(their_output)

    def close(self) -> None:
        """Kill the program, and all that it has started."""
        if self._tree is not None:
            self._tree.send_signal(signal.SIGKILL)
            self._tree.process.wait()
            self._tree = None
            self._note_extra_answer()
            self._requests.close()
            self._answers.close()
        self._due_s = None


def _parse(line: bytearray) -> dict[str, Any] | None:
    """Return the answer in a line, or None if it is other output. Raises ``ReplyRefused``."""
    try:
        answer = decoded(line.decode(errors="replace").removeprefix(BYTE_ORDER_MARK))
    except ValueError:
        return None
    return answer if isinstance(answer, dict) and "type" in answer else None


def _is_answer(line: bytearray) -> bool:
    with suppress(ReplyRefused):
        return _parse(line) is not None
    return False


def _quoted(output: bytearray) -> str:
    return f"'{one_line(output.decode(errors='replace'), QUOTED_COLUMNS)}'"
