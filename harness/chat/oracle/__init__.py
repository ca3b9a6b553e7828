"""The chat oracle: a linearizability model that checks histories against ``spec.chat``.

    history = jsonl.read("history.jsonl")
    result = check(chat_model(), history.operations + history.failed)

Theory of operation
-------------------
``commands`` describes each command in one table row, and ``history_records`` decodes operations. A check has four
stages:

1. ``non_log_checks`` checks and removes the replies that report no log length.
2. ``evidence`` collects what the other replies claim (``claims``) about each log: each chat and the user directory.
3. ``total_order`` looks for one order of all operations (``global_log``) and replays it (``incremental_spec``). This
   proves nearly every valid history valid in linear time.
4. Otherwise ``log_partitions`` splits the history into one partition per log for the exact search (``search_step``),
   and rules look for a small contradiction (``contradictions``, ``cross_log_checks``), which ``explanation``
   classifies. In a long history, ``single_chat_check`` first tries one chat at a time.

*Exactness.* A history that the specification allows is never reported as invalid: each partition claims no more than
was recorded, and each contradiction is a violation by itself. Every violation is found for one chat and the directory,
and for several chats except in the cases listed in ``log_partitions`` and ``cross_log_checks``. The tests compare the
oracle with a brute-force search.

*Why rules as well as a search.* Nearly every violation is two operations with conflicting lengths, or up to three with
conflicting contents. The rules find and name these in linear time, whereas the search only reports that it failed. A
contradiction is passed to the checker as one more partition, so every ``invalid`` verdict comes from the checker.
"""

from __future__ import annotations

from harness.chat.oracle.explanation import ANOMALIES
from harness.chat.oracle.model import ChatModel, OpenWorld

__all__ = ["ANOMALIES", "ChatModel", "OpenWorld", "chat_model"]


def chat_model() -> ChatModel:
    """Return the ``chat`` model; registered in the entry point group ``linearizability.models``."""
    return ChatModel()
