"""Runs a state-machine plug-in as a child process and implements the node's side of its protocol.

The process is stateless: it accesses rows (``telegraft.impl.plugin.rows``) through the node. If it exits, it is
restarted and the caller retries the command from the previous rows. It never outlives the node (``launch``).

Both sides exchange JSON lines over the process's standard input and output. After the process reports ready, the node
sends one command or query at a time. The process makes row requests, of which only reads get a response, and finishes
with a reply or an error.

A process that is silent for ``SILENCE_S`` or violates the protocol has failed and is killed. One that exceeds an output
limit is killed too, but its command ends with an error, since that outcome is the same on all replicas.
"""

import os
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import structlog

from telegraft.impl.plugin.rows import Rows
from telegraft.impl.runtime.output import ERROR
from telegraft.impl.runtime.output_queue import relay_lines

SILENCE_S: Final = 10.0
"""Timeout between two lines from the process; allows for an overloaded machine."""

START_S: Final = 20.0
"""Startup timeout; allows for slow imports on a busy machine."""

LAST_OUTPUT_S: Final = 0.5
"""How long to wait for the last output of a process that has ended. Its own children may keep the pipe open."""

MAX_LINE_BYTES: Final = 1024 * 1024
"""Limit on one line from the process, such as a query result."""

MAX_LINES: Final = 10_000
"""Limit on lines per command: a few seconds, during which no other entry is applied."""

LAUNCH: Final = Path(__file__).with_name("launch.py")

ENVIRONMENT: Final = {"PYTHONHASHSEED": "0"}
"""Makes the iteration order of Python's string sets the same on all replicas."""

log = structlog.get_logger()


class ProcessFailed(Exception):
    """The process did not finish its command. The message completes the sentence "The process ..."."""


class ProcessTimedOut(ProcessFailed):
    """The process timed out; it may be in an infinite loop."""


class Outcome(NamedTuple):
    """The result of a command or query: a JSON reply or an error message."""

    reply: str
    error: str = ""


class _Line(msgspec.Struct, forbid_unknown_fields=True):
    """One parsed line of the plug-in's output: a request to access rows, or the result of a command or query."""

    ready: int = 0
    get: str | None = None
    scan: str | None = None
    after: str | None = None
    put: str | None = None
    value: msgspec.Raw = msgspec.Raw()
    delete: str | None = None
    reply: msgspec.Raw = msgspec.Raw()
    error: str | None = None


_line_decoder = msgspec.json.Decoder(_Line)
_quoted = msgspec.json.encode


class PluginProcess:
    """Manages the plug-in's process. Not thread-safe, except for ``abort``."""

    def __init__(self, program: Path) -> None:
        """Prepare to run ``program``: with this Python if its name ends in ``.py``, and otherwise as an executable."""
        self.program: Final = program
        self.on_request: Callable[[], None] = lambda: None
        """Called before each attempt at a command or query. An exception propagates to the caller of ``ask``."""
        self._process: subprocess.Popen[bytes] | None = None
        self._socket: socket.socket
        self._relay: threading.Thread | None = None
        self._is_aborted = False
        self._lock = threading.Lock()  # serializes ``start`` and ``abort``

    @property
    def pid(self) -> int:
        """The id of the process, or 0 if none is running."""
        return 0 if self._process is None else self._process.pid

    def start(self) -> None:
        """Start the process, and wait until it is ready. It is killed when the calling thread exits. Raises
        ``ProcessFailed``."""
        command = [sys.executable] * (self.program.suffix == ".py") + [str(self.program)]
        ours, theirs = socket.socketpair()
        with theirs, self._lock:
            if self._is_aborted:
                ours.close()
                raise ProcessFailed("was not started because the node is shutting down")
            # A new session, so that Ctrl-C reaches only the node, which then stops the process.
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", str(LAUNCH), str(os.getpid()), *command],
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=subprocess.PIPE if ERROR.enqueue else None,  # a blocked log must not block the plug-in either
                start_new_session=True,
                env={**os.environ, **ENVIRONMENT},
            )
        if self._process.stderr is not None:
            self._relay = relay_lines(self._process.stderr)
        self._socket = ours
        self._input = ours.makefile("rb")
        ours.settimeout(START_S)
        try:
            line = self._read_line()
            if line.error is not None:
                raise ProcessFailed(f"cannot be run: {line.error}")
            if line.ready != 1:
                raise ProcessFailed('did not begin with {"ready": 1}')
        except BaseException as error:
            self._kill()
            if isinstance(error, _LineTooLong):
                raise ProcessFailed("began with a line that is too long") from None
            raise
        ours.settimeout(SILENCE_S)

    def ask(self, request_line: bytes, rows: Rows) -> Outcome:
        """Have the plug-in execute a command or query. Raises ``ProcessFailed``, or any error of ``rows``."""
        self.on_request()
        try:
            if self._process is None:
                self.start()
            self._write_line(request_line)
            for _ in range(MAX_LINES):
                line = self._read_line()
                if line.error is not None:
                    return Outcome("", line.error or "error")
                if reply := _text(line.reply):
                    return Outcome("", rows.refusal) if rows.refusal else Outcome(reply)
                self._serve_row_request(line, rows)
            # These two texts go into stored responses and must not change.
            problem = f"it takes more than {MAX_LINES:,} lines of the state machine's process"
        except _LineTooLong:
            problem = f"it takes a line of the state machine's process with more than {MAX_LINE_BYTES:,} bytes"
        except BaseException as error:
            self._kill()
            if isinstance(error, ProcessFailed):
                log.warning("the state machine process failed", program=str(self.program), why=str(error))
            raise
        self._kill()  # it is in the middle of its output
        return Outcome("", problem)

    def _serve_row_request(self, line: _Line, rows: Rows) -> None:
        if line.get is not None:
            value = rows.get(line.get)
            self._write_line(b"{}" if value is None else b'{"value":%b}' % value.encode())
        elif line.put is not None and (value := _text(line.value)):
            rows.put(line.put, value)
        elif line.delete is not None:
            rows.delete(line.delete)
        elif line.scan is not None:
            found = [b"[%b,%b]" % (_quoted(key), value.encode()) for key, value in rows.scan(line.scan, line.after)]
            self._write_line(b'{"rows":[%b]}' % b",".join(found))
        else:
            raise ProcessFailed("wrote a line that is neither a request nor a result")

    def _write_line(self, line: bytes) -> None:
        try:
            self._socket.sendall(line + b"\n")
        except TimeoutError:
            raise ProcessTimedOut(f"read nothing for {SILENCE_S:g} s") from None
        except OSError:
            raise ProcessFailed(self._describe_exit()) from None

    def _read_line(self) -> _Line:
        try:
            line = self._input.readline(MAX_LINE_BYTES + 1)
        except TimeoutError:
            raise ProcessTimedOut(f"wrote nothing for {self._socket.gettimeout():g} s") from None
        except OSError:
            line = b""
        if len(line) > MAX_LINE_BYTES:
            raise _LineTooLong
        if not line.endswith(b"\n"):
            raise ProcessFailed(self._describe_exit())
        try:
            return _line_decoder.decode(line)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise ProcessFailed(f"wrote the invalid line {line[:100]!r}: {error}") from error

    def _describe_exit(self) -> str:
        assert self._process is not None
        try:
            status = self._process.wait(1.0)
        except subprocess.TimeoutExpired:
            return "closed its standard output"
        return f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"

    def _kill(self) -> None:
        with self._lock:
            process = self._process
            self._process = None
        if process is not None:
            process.kill()
            process.wait()
            if self._relay is not None:
                self._relay.join(LAST_OUTPUT_S)
            self._input.close()
            self._socket.close()

    def abort(self) -> None:
        """Kill the process, so that current and later calls fail. Thread-safe."""
        with self._lock:
            self._is_aborted = True
            if self._process is not None:
                self._process.kill()

    def close(self) -> None:
        """Stop the process. Idempotent."""
        self.abort()
        self._kill()


class _LineTooLong(Exception):
    """The process wrote an overlong line, so the rest of its output cannot be parsed."""


def _text(raw: msgspec.Raw) -> str:
    """Return raw JSON as a string, empty if the field was absent. Raises ``ProcessFailed`` on invalid UTF-8."""
    try:
        return bytes(raw).decode()
    except UnicodeDecodeError as error:
        raise ProcessFailed(f"wrote invalid UTF-8: {error}") from error


@contextmanager
def running_plugin(program: Path | None) -> Iterator[PluginProcess | None]:
    """Run the state-machine plug-in, if there is one. Raises ``ProcessFailed``."""
    if program is None:
        yield None
        return
    with closing(PluginProcess(program)) as plugin:
        plugin.start()
        yield plugin
