"""Defines ``Message``: a text that knows its parts, so that no output has to look for them.

A headline has room only for what went wrong, and a list has none for a quoted log. A text may quote a user's program,
whose punctuation means nothing to us. So the parts are marked where the text is put together, and a text without such
marks is split only at its first line break.

Its parts are a message of the checker, whose functions extend them.
"""

from typing import Self

from linearizability import message as reasons
from linearizability.shared_output.formatting import shortened, visible

MAX_CHARS_PER_COLUMN = 4
"""Combining characters take no column, so the width alone would not bound a text."""


class Message(str):
    """It is a ``str`` because exceptions carry it. Editing it with the operators of ``str`` drops its parts."""

    parts: reasons.Message
    brief: str
    """One line for a list, without any log."""

    @classmethod
    def with_parts(cls, text: str, summary: str, details: str, brief: str) -> Self:
        message = cls(text)
        message.parts = reasons.Message(str(text), summary, details, brief)
        message.brief = brief
        return message

    @property
    def summary(self) -> str:
        """What happened, for a headline."""
        return self.parts.summary

    @property
    def details(self) -> str:
        """The rest, such as advice and a quoted log."""
        return self.parts.details


def _with_brief(reason: reasons.Message, brief: str) -> Message:
    return Message.with_parts(reason.text, reason.summary, reason.details, brief)


def as_message(text: str | BaseException) -> Message:
    """Return a text, or that of an exception, with the parts that it has."""
    if isinstance(text, BaseException) and len(text.args) == 1 and isinstance(text.args[0], Message):
        return text.args[0]
    if isinstance(text, Message):
        return text

    line, _, others = str(text).partition("\n")
    if others:
        line = line.removesuffix(":")
    return Message.with_parts(str(text), line, others, line)


def joined(*texts: str, separator: str = ". ") -> Message:
    """Join the texts that are not empty. All but the first are details."""
    message, *details = map(as_message, [text for text in texts if text] or [""])
    for other in details:
        is_one_line = message.brief == message and "\n" not in separator
        brief = separator.join(filter(None, [message.brief, other.brief])) if is_one_line else message.brief
        message = _with_brief(reasons.sentences(message.parts, other.parts, separator=separator), brief)
    return message


def prefixed(prefix: str, text: str) -> Message:
    """Put words before a text, and before its summary."""
    if "\n" in prefix:
        return as_message(prefix + text)
    message = as_message(text)
    return _with_brief(reasons.prefixed(prefix, message.parts), prefix + message.brief)


def suffixed(text: str, suffix: str) -> Message:
    """Put words after a text, into the part that ends it."""
    message = as_message(text)
    if not message.details:
        return as_message(message + suffix)
    brief = message.brief + suffix if message.brief == message else message.brief
    return _with_brief(reasons.suffixed(message.parts, suffix), brief)


def with_log(text: str, introduction: str, log: str) -> Message:
    """Add the lines of a log to a text, after a clause such as "its log ends"."""
    return joined(text, Message.with_parts(f"{introduction}:\n{log}", introduction, log, ""), separator="; ")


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
    return Message.with_parts(text, summary, details, message.brief)
