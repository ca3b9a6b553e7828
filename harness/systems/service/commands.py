"""Runs the commands of a TOML file that are not nodes. Each runs below a reaper, so nothing that it starts stays."""

import logging
import os
import re
import signal
import subprocess
from _hashlib import HASH
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

import trio

from linearizability.shared_output.formatting import shortened, visible
from telegraft.harness.cluster.log_entries import ANSI_COLOR
from telegraft.harness.cluster.log_errors import buried_error, uncaught_error
from telegraft.harness.cluster.process_tree import ProcessTree
from telegraft.harness.cluster.reaper import DAEMON_NOTE
from telegraft.harness.workloads.adapter_error import AdapterError
from telegraft.impl.runtime.processes.supervisor import Process

KEPT_BYTES = 16 * 1024
"""Of the beginning and of the end of each stream. The manual states it."""

SHOWN_LINES = 20
SHOWN_COLUMNS = 300
QUOTED_CHARS = 140

EXIT_POLL_S = 0.002

RULER = re.compile(r"[-=_|]{4,}")


class Invocation(NamedTuple):
    command: Sequence[str]
    directory: Path
    environment: Mapping[str, str]

    def start(self, stdin: int, stdout: int, stderr: int, prepare: Callable[[], None] | None = None) -> ProcessTree:
        """``prepare`` runs in the new process. Raises ``OSError``."""

        def spawn(before_exec: Callable[[], None]) -> Process:
            return subprocess.Popen(
                self.command,
                cwd=self.directory,
                env=self.environment,
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                process_group=0,
                preexec_fn=before_exec,
            )

        return ProcessTree.start(spawn, with_reaper=True, before_exec=prepare)


@dataclass
class Output:
    """What a command has written to one stream. It is false if that is only white space."""

    head: bytes = b""
    tail: bytes = b""
    _newlines: int = 0  # from the beginning of ``head``
    _all_newlines: int = 0
    _ends_within_line: bool = False
    _sum_of_lines: int = 0
    _open_line: HASH = field(default_factory=sha256, compare=False)  # of the line that has not ended yet

    def add(self, chunk: bytes) -> None:
        *ended, rest = chunk.split(b"\n")
        for line in ended:
            self._open_line.update(line)
            self._sum_of_lines += int.from_bytes(self._open_line.digest())
            self._open_line = sha256()
        self._open_line.update(rest)

        self._all_newlines += len(ended)
        if chunk:
            self._ends_within_line = bool(rest)

        kept = chunk if self.head else chunk.lstrip()
        self.head += kept[: KEPT_BYTES - len(self.head)]
        self.tail = (self.tail + kept)[-KEPT_BYTES:]
        self._newlines += kept.count(b"\n")

    def __bool__(self) -> bool:
        return bool(self.head)

    @property
    def digest(self) -> int:
        """Identifies all lines in any order, since a query may return the same rows in another.

        It is the sum of their SHA-256 hashes, which has no modulus, so no line cancels another.
        """
        last_line = int.from_bytes(self._open_line.digest()) if self._ends_within_line else 0
        return self._sum_of_lines + last_line

    @property
    def line_count(self) -> int:
        """The number of lines, including empty ones."""
        return self._all_newlines + (1 if self._ends_within_line else 0)

    @property
    def has_own_text(self) -> bool:
        """Whether it has more than white space and the reaper's note."""
        return bool(self.head.removesuffix(DAEMON_NOTE))

    def first_lines(self) -> list[str]:
        lines = _lines(self.head)
        if len(lines) <= SHOWN_LINES and len(self.head) < KEPT_BYTES:
            return lines
        total = self._newlines if self.tail.endswith(b"\n") else self._newlines + 1
        return [*lines[:SHOWN_LINES], f"... (lines in all: {total:,})"]

    def last_lines(self) -> list[str]:
        return _lines(self.tail.removesuffix(DAEMON_NOTE))[-SHOWN_LINES:]  # that advice is for nodes

    @property
    def _tail_text(self) -> str:
        """The end, without a first line that is cut. A part of a frame would pass for the error of the others."""
        return _text(self.tail if len(self.tail) < KEPT_BYTES else self.tail.partition(b"\n")[2])

    def ending(self) -> str:
        """Return the last words on one line, where test runners and Python put the error.

        Other runtimes end with the stack trace, so their error is returned instead.
        """
        tail = self._tail_text  # a long stack trace leaves the error in the head
        if error := buried_error(tail) or uncaught_error(tail) or uncaught_error(_text(self.head)):
            return shortened(visible(error), SHOWN_COLUMNS)

        text = " ".join(RULER.sub(" ", " ".join(self.last_lines())).split())
        return text if len(text) <= QUOTED_CHARS else f"...{text[-QUOTED_CHARS:]}"


def _text(output: bytes) -> str:
    return output.removesuffix(DAEMON_NOTE).decode(errors="replace")


def _lines(output: bytes) -> list[str]:
    text = ANSI_COLOR.sub("", output.decode(errors="replace")).expandtabs(4)
    return [shortened(visible(line), SHOWN_COLUMNS) for line in text.rstrip().splitlines()]


@dataclass
class Call:
    """One execution of a command. If ``run`` is canceled, it has the output so far, and no status."""

    status: int | None = None  # negative for a signal
    stdout: Output = field(default_factory=Output)
    stderr: Output = field(default_factory=Output)

    async def run(self, invocation: Invocation, prepare: Callable[[], None] | None = None) -> None:
        """However this ends, all of the command's processes have exited. Raises ``AdapterError``."""
        await trio.lowlevel.checkpoint()
        output, their_output = os.pipe()
        errors, their_errors = os.pipe()
        tree = None
        try:
            # The pipes close before the wait for the reaper, which may be blocked on a full one.
            async with trio.lowlevel.FdStream(output) as stdout, trio.lowlevel.FdStream(errors) as stderr:
                try:
                    tree = invocation.start(subprocess.DEVNULL, their_output, their_errors, prepare)
                except (OSError, subprocess.SubprocessError) as error:
                    raise AdapterError(f"{invocation.command[0]} cannot be started: {error}") from error
                finally:
                    os.close(their_output)
                    os.close(their_errors)

                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_collect, stdout, self.stdout)
                    nursery.start_soon(_collect, stderr, self.stderr)
            self.status = await _exit_status(tree)
        finally:
            if tree is not None:
                tree.signal_reaper(signal.SIGTERM)
                with trio.CancelScope(shield=True):
                    await _exit_status(tree)

    @property
    def end(self) -> str:
        """How it ended, as in "exited with status 2"."""
        if self.status is None:
            return "timed out"
        return f"was killed by signal {-self.status}" if self.status < 0 else f"exited with status {self.status}"

    def log(self, key: str, variables: str) -> None:
        """Keep the output of a failed call of this key. A run sends it to client.log, whose size is bounded."""
        lines = [self.end, *self.stdout.last_lines(), *self.stderr.last_lines()]
        logging.getLogger(key).warning("%s %s", variables, "\n  ".join(lines))

    def describe_failure(self, end: str = "") -> str:
        """``end`` replaces the usual words on how it ended."""
        return ": ".join(filter(None, [end or self.end, self.stderr.ending() or self.stdout.ending()]))


async def _collect(stream: trio.lowlevel.FdStream, output: Output) -> None:
    async for chunk in stream:
        output.add(bytes(chunk))


async def _exit_status(tree: ProcessTree) -> int:
    while (status := tree.process.poll()) is None:  # noqa: ASYNC110 (it polls another process)
        await trio.sleep(EXIT_POLL_S)
    return status
