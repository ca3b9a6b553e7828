"""Builds messages from texts that may have several lines, such as the output of a user's program.

A headline has room only for what went wrong, and a list has none for a quoted log. Unlike the checker's functions of
the same names, these split a plain string at its first line break.
"""

from linearizability import message as parts
from linearizability.message import Message as Message
from linearizability.message import Text as Text
from linearizability.shared_output.formatting import shortened, visible

MAX_CHARS_PER_COLUMN = 4
"""Combining characters take no column, so the width alone would not bound a text."""


def as_message(text: Text | BaseException) -> Message:
    """Return a text, or that of an exception, with the parts that it has."""
    if isinstance(text, BaseException) and len(text.args) == 1 and isinstance(text.args[0], Message):
        return text.args[0]
    if isinstance(text, Message):
        return text

    line, _, others = str(text).partition("\n")
    if others:
        line = line.removesuffix(":")
    return Message(str(text), line, others, line)


def joined(*texts: Text, separator: str = ". ") -> Message:
    """Join the texts that are not empty. All but the first are details."""
    return parts.sentences(*map(as_message, [text for text in texts if text] or [""]), separator=separator)


def prefixed(prefix: str, text: Text) -> Message:
    """Put words before a text, and before its summary."""
    return as_message(f"{prefix}{text}") if "\n" in prefix else parts.prefixed(prefix, as_message(text))


def suffixed(text: Text, suffix: str) -> Message:
    """Put words after a text, into the part that ends it."""
    message = as_message(text)
    return parts.suffixed(message, suffix) if message.details else as_message(message.text + suffix)


def with_log(text: Text, introduction: str, log: str) -> Message:
    """Add the lines of a log to a text, after a clause such as "its log ends"."""
    return joined(text, Message(f"{introduction}:\n{log}", introduction, log, brief=""), separator="; ")


def quotable(text: str, columns: int) -> str:
    """Return the start of a service's text, in a form that can be stored and cannot control a terminal."""
    return shortened(visible(text[: MAX_CHARS_PER_COLUMN * columns]), columns)


def one_line(text: str, columns: int) -> str:
    """Like ``quotable``, with one space for each run of white space."""
    words = " ".join(text.split(maxsplit=columns))
    return quotable(words, columns)


def beginning_with(summary: str, text: str) -> Message:
    """Return a text with the summary that came with it, unless somebody has replaced that beginning since."""
    message = as_message(text)
    if not summary or "\n" in summary or not text.startswith(summary):
        return message
    details = text.removeprefix(summary).lstrip(".;,:").lstrip(" ").removeprefix("\n")
    return Message(text, summary, details, message.brief)
