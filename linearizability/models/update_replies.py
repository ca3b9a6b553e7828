"""Replies to updates: whether they say that the update was done.

Theory of operation
-------------------
An operation that is ok was answered, but the answer may have been no. So a model also reads the replies to updates.
These say that the update was done:

    null, true, "ok", "done", ...   nothing more was said, as by an empty text or object
    the value that was sent         Jepsen's clients repeat it
    a positive number               a version, a position, or how many there are now
    an identifier                   a version, a token: a text without spaces that holds a digit or is random letters
    a list or an object of these    of an object all fields have to be known (``IDENTIFYING``, ``YES``)

Some models know a reply that says no, such as ``false`` for a mutex that was held. Every other reply may say no too, as
"full" does, and a wrong guess gives a wrong verdict: it is refused with a ``HistoryError``. An operation of unknown
outcome may have happened or not, whatever its reply says, so any reply is accepted.
"""

from __future__ import annotations

import re
from typing import Any

from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.values import Keyword, equal, literal

DONE = 'null, true, "ok", the value that was sent, a positive number, and a version or token such as "v17"'

YES = frozenset(
    ("ok", "yes", "true", "done", "success", "saved", "stored", "written", "created", "updated", "deleted", "released")
)
"""Words that say that an update was done. As the name of a field, each must have a value that says so too."""

IDENTIFYING = frozenset(
    ("header", "key", "id", "version", "revision", "rev", "etag", "token", "index", "offset", "position", "timestamp")
)
"""Fields of an object that say which update it was, whatever their value is."""

IDENTIFIER = re.compile(r"(?=.*[0-9])\S+|(?=(?:.*?[a-z][A-Z]){3})\S{16,}")
"""A text that is neither a word nor a sentence. Few names in camel case have four words and more."""


def is_word(output: Any, word: str) -> bool:
    """Whether a reply is this word, as a string or as a keyword, in capital letters or not."""
    said = output.name if isinstance(output, Keyword) else output
    return isinstance(said, str) and said.lower() == word


def is_done(output: Any, sent: Any) -> bool:
    """Whether a reply says that the update which sent this value was done, or the reply is unknown."""
    if output is None or output is True or output is UNKNOWN or equal(output, sent):
        return True
    if isinstance(output, dict):
        return all(
            name in IDENTIFYING or (name in YES and is_done(value, sent)) or (name == "value" and equal(value, sent))
            for name, value in output.items()
        )
    if isinstance(output, list | tuple):
        return bool(output) and all(is_done(each, sent) for each in output)  # [] may mean that no rows changed
    if isinstance(output, bytes):
        output = output.decode("latin-1")
    if isinstance(output, str | Keyword):
        said = output.name if isinstance(output, Keyword) else output
        return said == "" or said.lower() in YES or IDENTIFIER.fullmatch(said) is not None
    return type(output) in (int, float) and output > 0


def refuse_unknown(op: Operation, knows: str) -> None:
    """Raises ``HistoryError`` for a reply that the model does not know, if the operation certainly happened."""
    if op.outcome is not Outcome.OK:
        return
    raise HistoryError(
        f"operation {op.index}: {op.input[0]} was answered {literal(op.output)}, which means nothing to this model",
        advice=f"It knows {knows}. Record null if the reply says that it was done, the type fail if it certainly was "
        "not, and info if that is not known. For the old or the new value, or whether anything changed, see --replies",
    )


def require_done(op: Operation, sent: Any) -> None:
    """Raises ``HistoryError`` if the reply to an update that cannot be denied does not say that it was done."""
    if not is_done(op.output, sent):
        refuse_unknown(op, f"{DONE}, which all say that it was done")
