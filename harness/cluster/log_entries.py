"""Splits a program's output into entries. An error of Python, Node.js, Java, Go or Rust becomes one entry.

The lines of source code and the stack frames around an error are dropped, since their names often mention errors too.
"""

import json
import re
from collections.abc import Iterator
from enum import Enum, auto
from typing import NamedTuple

from linearizability.formats.jsonl import LimitedDecoder

ANSI_COLOR = re.compile(r"\x1b\[[0-9;]*m")

MESSAGE_KEYS = ("msg", "message", "event")
TIME_KEYS = ("ts", "time", "timestamp")
"""The names of the message and of the time in lines that are JSON objects."""

MESSAGE_LINES = 12
"""The most lines that the message of an error may span."""

_DECODER = LimitedDecoder()

WRAPPER_WORDS = 16
"""The words that are kept of an error that wraps another. A limit in columns would cut each number differently."""

FRAME = re.compile(
    r"""
      at\ [^\s(]+\(.*\)                                        # Java
    | at\ .*(:\d+|\(<anonymous>|\(index\ \d+|\(native)\)         # Node.js
    | at\ ((async\ )?\S+:\d+|<anonymous>)[\ ,{]*$               # Node.js and Rust
    | \.\.\.\ ?\d+\ (more|common\ frames|lines\ matching|frames\ elided)
    | \d+:\ +(0x[0-9a-f]+|<|\S+::|\w+$) | [Ss]tack\ backtrace:$  # Rust and native code
    | goroutine\ \d+\ .*\]:$ | runtime\ stack:$
    """,
    re.VERBOSE,
)
EXCEPTION = re.compile(r'(Exception|Error)( \[\w+\])?(:|$)|^Exception in thread "|^Caused by: ')
CAUSED_BY = "Caused by:"

PYTHON_FRAME = re.compile(r'File ".*", line \d+')
DUMPED_FRAME = re.compile(r'", line \d+ in ')  # of faulthandler, whose cause precedes its frames
PYTHON_EXCEPTION = re.compile(r"(?!SystemExit|KeyboardInterrupt)[\w.<>]+(:|$)")

NODE_PLACE = re.compile(r"(/.*|\S+):\d+")
NODE_SCRIPT = re.compile(r"(/|file:).*\.[cm]?[jt]s:\d+")
NODE_FOOTER = re.compile(r"Node\.js v\d|\(Use `node --trace-")
NODE_OUT_OF_MEMORY = re.compile(r"FATAL ERROR: .*Allocation failed")
NODE_CODE = re.compile(r"code: '(\w+)'")

GO_PLACE = re.compile(r"\S+\.(go|s):\d+( \+0x\w+)?( fp=.*)?")
GO_FAILURE = re.compile(r"panic: |fatal error: |SIG[A-Z]+: ")

RUST_PANIC = re.compile(r"(thread '.*?')(?: \(\d+\))?( panicked at .*)")
RUST_FOOTER = re.compile(r"note: .*RUST_BACKTRACE|stack backtrace:")

JVM_FAILURE = "Error occurred during initialization of "
JVM_REFUSAL = "Could not create the Java Virtual Machine."


class Form(Enum):
    LINE = auto()
    RAISED = auto()
    """An exception that follows its frames, as in Python."""
    TRACED = auto()
    """An error that precedes its frames or its causes. The program may have caught and logged it."""
    UNCAUGHT = auto()
    """An error that precedes its frames, and that the runtime has printed because nothing caught it."""


class Entry(NamedTuple):
    text: str
    form: Form = Form.LINE


def format_line(line: str) -> str:
    """Format a JSON log line as its message and its other fields except the time. Return other lines unchanged."""
    if not line.startswith("{"):
        return line
    try:
        record = _DECODER.decode(line)
    except ValueError:
        return line
    message = next((_as_text(record.pop(name)) for name in MESSAGE_KEYS if name in record), "")
    fields = (f"{name}={_as_text(value)}" for name, value in record.items() if name not in TIME_KEYS)
    return " ".join([message, *fields]).strip()


def _as_text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def last_entries(log: str, lines: int) -> list[Entry]:
    """Return the entries of the last ``lines`` lines, and of a stack trace that reaches into them."""
    return list(_Reader(log, lines).entries())


class _Reader:
    """Each method that returns an entry consumes its lines. It returns None if the next line begins no such entry."""

    def __init__(self, log: str, count: int) -> None:
        self._lines = ANSI_COLOR.sub("", log).splitlines()
        self._previous = Entry("")

        # A dump of all goroutines, or a stack overflow in Java, puts thousands of frames after the error.
        self._at = first = max(len(self._lines) - count, 0)
        while self._at > 0 and (self._is_frame(self._at) or not self._text(self._at)):
            self._at -= 1
        if any(map(self._is_frame, range(self._at + 1, first + 1))):
            self._at = max(self._at - MESSAGE_LINES, 0)

    def entries(self) -> Iterator[Entry]:
        while self._at < len(self._lines):
            text = self._text(self._at)
            if PYTHON_FRAME.match(text) and self._indent(self._at):
                entry = self._python_exception()
            elif not text or self._is_frame(self._at) or NODE_FOOTER.match(text) or RUST_FOOTER.match(text):
                entry = None
                self._at += 1
            else:
                entry = self._node_crash() or self._go_failure() or self._rust_panic() or self._jvm_failure()
                entry = entry or self._rust_chain() or self._exception() or Entry(format_line(self._take(1)))

            if entry is not None:
                yield entry
                self._previous = entry

    def _python_exception(self) -> Entry | None:
        """Always consumes the frames."""
        is_ignored = any(self._text(self._at - back).startswith("Exception ignored") for back in (1, 2))
        is_dump = DUMPED_FRAME.search(self._text(self._at))
        self._at = self._end_of_block(self._at, self._indent(self._at) - 1)
        if is_ignored or is_dump or not PYTHON_EXCEPTION.match(self._text(self._at)):
            return None

        text = self._take(1)
        if text.endswith(":"):
            self._skip_blank_lines()
            text = f"{text} {self._take(1)}".strip()
        return Entry(text, Form.RAISED)

    def _node_crash(self) -> Entry | None:
        """Node.js prints a place, its line of source and a caret, and then whatever was thrown."""
        place = self._text(self._at)
        if NODE_OUT_OF_MEMORY.match(place):
            return Entry(self._take(1), Form.UNCAUGHT)

        underline = set(self._text(self._at + 2))
        has_caret = underline == {"^"} and NODE_PLACE.fullmatch(place)
        # A very long line, as in a bundle, gets no caret.
        is_bundle = not underline and NODE_SCRIPT.fullmatch(place) and self._find(self._at + 3) is not None
        if not (has_caret or is_bundle):
            return None

        self._at += 3
        self._skip_blank_lines()
        end = self._find(self._at + 1) or self._at + 1
        return Entry(self._with_details(end), Form.UNCAUGHT)

    def _go_failure(self) -> Entry | None:
        if not GO_FAILURE.match(self._text(self._at)):
            return None
        following = range(self._at + 1, self._at + MESSAGE_LINES)
        if not any(self._text(at).startswith(("goroutine ", "runtime stack:")) for at in following):
            return None

        end = self._end_of_block(self._at + 1, self._indent(self._at))
        return Entry(self._take(end - self._at), Form.UNCAUGHT)

    def _rust_panic(self) -> Entry | None:
        if not (panic := RUST_PANIC.fullmatch(self._text(self._at))):
            return None
        heading = panic[1] + panic[2]  # without the thread's id, which differs in each process
        self._at += 1
        if not heading.endswith(":"):  # before Rust 1.73, the message is part of the heading
            return Entry(heading, Form.UNCAUGHT)

        # Only the first panic of a process has a footer. Without one, a further line may be any other output.
        footers = (count for count in range(MESSAGE_LINES) if RUST_FOOTER.match(self._text(self._at + count)))
        return Entry(f"{heading} {self._take(next(footers, 1))}", Form.UNCAUGHT)

    def _rust_chain(self) -> Entry | None:
        """The crates anyhow and eyre list the causes of an error below it, with the first cause last."""
        heading = self._at + 2
        if self._text(heading) != CAUSED_BY or self._text(self._at + 1):
            return None

        end = self._end_of_block(heading + 1, self._indent(heading))
        root = next(filter(None, map(self._text, range(end - 1, heading, -1))), "")
        text = _chained(self._text(self._at), re.sub(r"^\d+: ", "", root))
        self._at = end
        return Entry(text, Form.TRACED)

    def _jvm_failure(self) -> Entry | None:
        """A JVM that cannot start gives its reason on a line of its own, which mentions no error."""
        if self._text(self._at).startswith(JVM_FAILURE):
            return Entry(f"{self._take(1)}: {self._take(1)}", Form.UNCAUGHT)
        if self._text(self._at).endswith(JVM_REFUSAL):
            return Entry(f"{self._take(1)} {self._previous.text}".strip(), Form.UNCAUGHT)
        return None

    def _exception(self) -> Entry | None:
        """Read an error of Java or Node.js that precedes its frames."""
        heading = self._text(self._at)
        is_cause = heading.startswith(f"{CAUSED_BY} ")
        end = self._find(self._at + 1) if EXCEPTION.search(heading) else self._at + 1
        has_frames = end is not None and self._is_frame(end) and self._text(end).startswith(("at ", "..."))
        if end is None or not has_frames or any(EXCEPTION.search(self._text(at)) for at in range(self._at + 1, end)):
            if not is_cause:
                return None
            end = self._at + 1

        text = self._with_details(end)
        if not is_cause:
            return Entry(text, Form.UNCAUGHT if heading.startswith('Exception in thread "') else Form.TRACED)

        # Java's last cause stands for its whole chain, unless it is only a name, such as that of a missing class.
        root = text.removeprefix(CAUSED_BY).strip()
        if self._previous.text and (": " not in root or self._previous.form is Form.LINE):
            text = _chained(self._previous.text, root)
        return Entry(text, Form.UNCAUGHT if self._previous.form is Form.UNCAUGHT else Form.TRACED)

    def _with_details(self, end: int) -> str:
        """Consume a message up to ``end``, and its frames, properties and suppressed errors. Keep what explains it."""
        indent = self._indent(self._at)
        message = self._take(end - self._at)

        first = self._at
        self._at = self._end_of_block(self._at, indent)
        if self._text(self._at).startswith("Emitted 'error' event"):
            self._at = self._end_of_block(self._at + 1, indent)
        details = [self._text(at) for at in range(first, self._at)]
        if self._text(self._at) == "}":
            self._at += 1

        causes = [line.removeprefix("[cause]: ") for line in details if line.startswith("[cause]: ")]
        # An AggregateError has no message of its own if Node.js has failed to connect to each address of a host.
        members = [details[at + 1] for at, line in enumerate(details[:-1]) if line == "[errors]: ["]
        if inner := members[:1] or causes[-1:]:
            return _chained(message, inner[0].rstrip(" {,"))

        codes = [code[1] for line in details if (code := NODE_CODE.match(line))]
        if codes and codes[0] not in message and not message.partition(":")[2]:
            return f"{message.rstrip(':')}: {codes[0]}"
        return message

    def _find(self, start: int) -> int | None:
        """Return where a message that continues at ``start`` ends, if a frame or a footer of Node.js shows it."""
        ends = (at for at in range(start, start + MESSAGE_LINES) if self._is_frame(at) or self._is_node_footer(at))
        return next(ends, None)

    def _is_node_footer(self, at: int) -> bool:
        return bool(NODE_FOOTER.match(self._text(at)))

    def _is_frame(self, at: int) -> bool:
        text = self._text(at)
        # A frame of Go has two lines: the function, and its place.
        is_go_function = ": " not in text and GO_PLACE.fullmatch(self._text(at + 1))
        return bool(FRAME.match(text) or GO_PLACE.fullmatch(text) or is_go_function)

    def _end_of_block(self, at: int, indent: int) -> int:
        """Return the first line from ``at`` on that has text, and at most this indentation."""
        while at < len(self._lines) and (self._indent(at) > indent or not self._text(at)):
            at += 1
        return at

    def _skip_blank_lines(self) -> None:
        while self._at < len(self._lines) and not self._text(self._at):
            self._at += 1

    def _take(self, count: int) -> str:
        """Consume some lines, and return them as one."""
        texts = map(self._text, range(self._at, self._at + count))
        self._at += count
        return " ".join(filter(None, texts))

    def _text(self, at: int) -> str:
        return self._lines[at].strip() if 0 <= at < len(self._lines) else ""

    def _indent(self, at: int) -> int:
        return len(self._lines[at]) - len(self._lines[at].lstrip()) if at < len(self._lines) else 0


def _chained(wrapper: str, root: str) -> str:
    words = wrapper.rstrip(" :.{").split()
    kept = " ".join(words[:WRAPPER_WORDS]) + (" ..." if len(words) > WRAPPER_WORDS else "")
    return f"{kept}; caused by: {root}"
