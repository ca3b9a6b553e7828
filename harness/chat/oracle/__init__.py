"""The chat oracle: a linearizability model whose step is ``spec.chat``.

    history = jsonl.read("history.jsonl")
    result = check(chat_model(), history.operations + history.failed)

Theory of operation
-------------------
*Valid* means that one order of every answered call was replayed on the specification, and gave each its reply.

1. ``history_records`` decodes the calls, and ``evidence`` collects the ids and lengths that their replies show.
2. ``requests`` turns those into hints: the id of each write, and when a write without a reply can have happened.
3. ``proposer`` follows the hints in linear time. Each ``step`` runs the specification (``incremental_spec``).
4. If that order fails, the general search decides, with the same step. It tries a ``projection`` first.
5. ``conflicts`` and ``explanation`` name the violation.

Hints can only rule orders out. They assume that logs grow at their end with rising ids, that a transaction has one
outcome, and that a user keeps a unique name. If they contradict each other, a long search is cut short, and the history
is invalid.

A history does not record everything on which a reply depends. So the model accepts a length with or without
``spec.visible_reply``, a deletion under the rules of any release, and a stored response either kept or expired after a
day. It does not compare the number of users in a lookup, or in a history with ``OPEN_DIRECTORY``, in which
registration may also be closed.
"""

from __future__ import annotations

from harness.chat.oracle.model import ChatModel
from harness.chat.oracle.wording import ANOMALIES

__all__ = ["ANOMALIES", "ChatModel", "chat_model"]


def chat_model() -> ChatModel:
    """Return the ``chat`` model; registered in the entry point group ``linearizability.models``."""
    return ChatModel()
