"""Defines ``Message``: a text with the parts that outputs show separately, so that none has to look for them.

A text may quote a user's model or program, whose punctuation means nothing to us. So the parts are marked where the
text is put together, and a plain string counts as one sentence. Nothing but layout depends on a message.
"""

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True, eq=False)
class Message:
    """It equals its text, which is all that is stored of it."""

    text: str
    summary: str  # what happened, for a headline: the first sentence, without the class of a violation
    details: str  # the rest, such as advice and a quoted log
    brief: str  # the text without any log, for a list
    has_period: bool = False  # ``with_period`` has added the last character

    @classmethod
    def of(cls, text: Text) -> Message:
        return text if isinstance(text, Message) else cls(text, text, "", text)

    def __str__(self) -> str:
        return self.text

    def __bool__(self) -> bool:
        return bool(self.text)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, str | Message) and self.text == str(other)

    def __hash__(self) -> int:
        return hash(self.text)


type Text = str | Message


def sentences(first: Text, *others: Text, separator: str = ". ") -> Message:
    """Join sentences that lack their periods. The ``others`` become details, and empty ones are left out."""
    message = Message.of(first)
    for other in map(Message.of, filter(None, others)):
        details = separator.join(filter(None, [message.details, other.text]))
        brief = message.brief
        if brief == message.text and "\n" not in separator:
            brief = separator.join(filter(None, [brief, other.brief]))
        message = Message(f"{message}{separator}{other}", message.summary, details, brief)
    return message


def prefixed(prefix: str, text: Text) -> Message:
    """Put words before the first sentence."""
    message = Message.of(text)
    return replace(message, text=prefix + message.text, summary=prefix + message.summary, brief=prefix + message.brief)


def suffixed(text: Text, suffix: str) -> Message:
    """Put words after the last sentence."""
    message = Message.of(text)
    brief = message.brief + suffix if message.brief == message.text else message.brief
    if message.details:
        return Message(message.text + suffix, message.summary, message.details + suffix, brief)
    return Message(message.text + suffix, message.summary + suffix, "", brief)


def with_period(text: Text) -> Message:
    return replace(suffixed(text, "."), has_period=True)


def without_period(text: Text) -> Message:
    """Undo ``with_period``. A period at the end of a user's value stays."""
    message = Message.of(text)
    if not message.has_period:
        return message
    summary = message.summary if message.details else message.summary[:-1]
    return Message(message.text[:-1], summary, message.details[:-1], message.text[:-1])
