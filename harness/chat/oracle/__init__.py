"""The chat oracle: a linearizability model whose step is ``telegraft.spec.chat``.

    history = jsonl.read("history.jsonl")
    result = check(chat_model(), history.operations + history.failed)

Theory of operation
-------------------
*Valid* means that one order of every answered call was replayed on the specification, and gave each its reply.

1. ``history_records`` decodes the calls, and ``evidence`` collects the ids and lengths that their replies show.
2. ``requests`` turns those into hints: the id of each write, and when a write without a reply can have happened.
3. ``proposer`` follows the hints in linear time. Each ``step`` runs the specification (``incremental_spec``).
4. If that order fails, ``decision`` runs the general search, with the same step. It first tries to refute a
   ``relaxation`` and a ``projection``.
5. ``conflicts`` and ``explanation`` name the violation.

Hints can only rule orders out. They assume that logs grow at their end with rising ids, that a transaction has one
outcome, and that a user keeps a unique name. If they contradict each other, a long search is cut short, and the history
is invalid.

A history does not record everything on which a reply depends: the release, the clients outside it after
``OPEN_DIRECTORY``, and whether a stored response has expired after a day. So a state has the oldest rules that can
still be in force, which only rise, as in a rolling upgrade. Today's rules are tried first, and ``excuses`` names each
reply that needs older ones or another assumption. Such a history is unknown.

An example
----------
Each of these calls begins after the one above it has returned or timed out. Only the first four count for now.

    1  CreateUser("a", "ann")       UserCreated(user_id=10, as_of=1)
    2  CreateChat(10, "b", "tea")   ChatCreated(chat_id=20, as_of=1)
    3  Send(10, 20, "c", "hi")      None
    4  Send(10, 20, "d", "bye")     Posted(seq=3, message_id=40, as_of=3)
    5  FindUser("ann")              Users(items=(), as_of=1)

They concern two *logs*: the directory of users, and chat 20. A *sighting* is an entry of a log that a reply shows. Here
there are three: id 10 at position 1 of the directory, and ids 20 and 40 at positions 1 and 3 of the chat. Position 2 of
the chat must exist too, but no reply shows it. It is a *hole*.

A *hint* is what the replies imply about one call. Calls 1, 2 and 4 get the *stamps* 10, 20 and 40: the ids with which
the specification runs them, and so their order. Call 3 is *lost*, because it has no reply. Had a read shown "hi", the
id of that message would be its stamp. As it is, the call is *free*: it may have filled the hole, or never happened.

The *sweep* replays calls 1 and 2. It has had no choice so far, so they are the *forced prefix*. Before id 40 it needs
an entry for the hole, and *guesses* call 3, which gets the unused id 21. Call 4 then gets its recorded reply, and the
history is valid. Without call 3, nothing could fill the hole, and the history would be invalid.

Now add call 5, which misses Ann. The sweep is *stuck* at it. A wrong guess might be to blame, and a long history has
too many to try them all. But a lookup does not depend on any chat. So the *projection* leaves out chat 20, with its
guess, and keeps calls 1 and 5. No order explains those two, so the whole history is invalid: a stale read.
"""

from telegraft.harness.chat.oracle.model import ChatModel
from telegraft.harness.chat.oracle.wording import ANOMALIES

__all__ = ["ANOMALIES", "ChatModel", "chat_model"]


def chat_model() -> ChatModel:
    """Return the ``chat`` model; registered in the entry point group ``linearizability.models``."""
    return ChatModel()
