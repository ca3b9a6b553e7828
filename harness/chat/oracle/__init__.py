"""The chat service as a model for the checker of linearizability: is this history one that ``spec.chat`` explains?

    result = check(chat_model(), jsonl.read("history.jsonl").operations)

Theory of operation
-------------------
``spec.chat`` is the judge. The table in ``commands`` holds all that the engines need to know of each command, and says
how to add one. Nearly every history of the harness that the specification explains is decided at once, in time in
proportion to its length:

    records      JSON -> commands and replies of the specification, and back
    deletions    texts of deleted messages; the steps below get a history without them
    beside       look-ups of users and refusals, compared with other answers; the steps below get the other operations
    whole        one order of all operations, by the check of logs, carried out by the specification
    plain, gathered, unseen, chain, growing   its parts; ``whole`` says which does what

In a long history without such an order, the violation is looked for in one chat after the other (``one_chat``). All
other histories, and with them most violations, go to the search, where each step is one call of ``spec.chat.apply``:

    claims          the claim of one answer about one log: a window of lengths, entries, facts about members
    knowledge       the claims of all answers about each log; operations of unknown outcome bound to their entries
    projection      the history of each log, as a partition of its own; names what is lost, and why that is harmless
    sequential      the step of a partition: ``spec.chat.apply``, pruned by this knowledge
    contradictions  a few operations that cannot all be true, whatever the others did
    across          the same between logs: ids and time
    explanation     classes of anomaly and reasons in words
    counting        how many violations of each class the rules find

*Exactness.* ``whole`` can only find a history ``valid``, and shows the order; ``one_chat`` can only find it
``invalid``, and shows operations that cannot all be true. In all other cases, a history that the specification explains
is always found valid: each partition is an exact check of operations that say no more than what was recorded, and each
contradiction is a violation by itself. In the other direction the check is exact for one chat and the directory, and
for several chats except for the cases that ``projection`` and ``across`` name. The tests compare with a search on the
whole state of ``spec.chat``.

*Why rules beside a search.* Nearly every reply tells its length (``as_of``), so nearly every violation is two
operations with contradicting windows, or one to three with contradicting contents. Rules find these in linear time,
where the search would only say that it failed, and name the few operations to look at. They are given to the checker
as one more partition: the verdict ``invalid`` is always the checker's.
"""

from __future__ import annotations

from harness.chat.oracle.explanation import ANOMALIES
from harness.chat.oracle.model import ChatModel, OpenWorld

__all__ = ["ANOMALIES", "ChatModel", "OpenWorld", "chat_model"]


def chat_model() -> ChatModel:
    """The model ``chat``, for the entry point ``linearizability.models``."""
    return ChatModel()
