"""Builds the reason for a verdict so that its parts stay known, and nobody has to search its text.

A reason passes through hooks that take and return strings, such as ``Model.explain``. So the functions here return a
``Reason``, a string that carries its ``Parts``. Any other string, such as the text of a user's model, is one sentence
about which nothing is known. Editing a ``Reason`` with the operators of ``str`` gives such a string.
"""

from typing import Any, NamedTuple


class Parts(NamedTuple):
    """What the makers of a reason know about its ``text``."""

    text: str
    first: str  # the first sentence
    details: str = ""  # the other sentences
    without_class: str = ""  # if the first sentence begins with the class of the violation, the rest of it
    has_period: bool = False  # the text ends with a period that ``with_period`` added
    not_checked: tuple[str, ...] = ()  # what a valid verdict has left out
    is_usual: bool = False  # it begins by saying that the guarantee holds
    is_deadline: bool = False  # the check stopped at its deadline
    blames_model: bool = False  # a likely mistake in the model has cost the verdict
    is_by_versions: bool = False  # the violation rests on the model's versions
    names_partition: bool = False  # it says which partition is invalid
    names_value: bool = False  # it says which element of a set is wrong
    last_reader: int | None = None  # if its last sentence names the write that a reply saw, the index of that reply
    cause: str = ""  # for an unknown verdict, the text without its prefix
    progress: str = ""  # a ``Result.progress`` that begins with the cause
    further: tuple[str, ...] = ()  # what that progress adds: the end of the first line, and then whole lines

    @property
    def summary(self) -> str:
        """The first sentence, for a place that has already named the class of the violation."""
        return self.without_class or self.first


class Reason(str):
    parts: Parts


def parts_of(text: str) -> Parts:
    return text.parts if isinstance(text, Reason) else Parts(text, text)


def from_parts(parts: Parts) -> Reason:
    reason = Reason(parts.text)
    reason.parts = parts
    return reason


def marked(text: str, /, **facts: Any) -> Reason:
    """Return the reason with these fields of its ``Parts`` set."""
    return from_parts(parts_of(text)._replace(**facts))


def sentences(first: str, *others: str, separator: str = ". ") -> Reason:
    """Join sentences that lack their periods. Empty ones among the ``others`` are left out."""
    parts = parts_of(first)
    rest = separator.join(filter(None, others))
    if not rest:
        return from_parts(parts)
    details = f"{parts.details}{separator}{rest}" if parts.details else str(rest)
    return _extended(parts._replace(text=f"{first}{separator}{rest}", details=details))


def prefixed(prefix: str, text: str) -> Reason:
    """Put words before the first sentence."""
    parts = parts_of(text)
    return marked(text, text=f"{prefix}{text}", first=f"{prefix}{parts.first}", without_class="", is_usual=False)


def suffixed(text: str, suffix: str) -> Reason:
    """Put words after the last sentence."""
    parts = parts_of(text)
    if parts.details:
        return _extended(parts._replace(text=f"{text}{suffix}", details=f"{parts.details}{suffix}"))
    without_class = parts.without_class and f"{parts.without_class}{suffix}"
    return _extended(parts._replace(text=f"{text}{suffix}", first=f"{text}{suffix}", without_class=without_class))


def with_period(text: str) -> Reason:
    return marked(suffixed(text, "."), has_period=True)


def without_period(text: str) -> Reason:
    """Undo ``with_period``. A period at the end of a user's value stays."""
    parts = parts_of(text)
    if not parts.has_period:
        return from_parts(parts)
    last = {"details": parts.details[:-1]} if parts.details else {"first": parts.first[:-1]}
    return marked(text, text=text[:-1], has_period=False, **last)


def _extended(parts: Parts) -> Reason:
    """Forget what was true only of the former end of the text."""
    return from_parts(parts._replace(has_period=False, last_reader=None, cause="", progress="", further=()))


def holds(guarantee: str, proof: str, *details: str) -> Reason:
    """Return the reason for a valid verdict on a guarantee."""
    return marked(sentences(f"{guarantee} holds: {proof}", *details), is_usual=True)


def violated(guarantee: str, how: str, *details: str) -> Reason:
    """Return the reason for an invalid verdict on a guarantee."""
    return sentences(prefixed(f"{guarantee} is violated: ", how), *details)
