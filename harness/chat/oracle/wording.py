"""Names the anomalies of a chat history, and describes its calls. Times are seconds on the history's clock."""

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from linearizability.message import Message
from telegraft.harness.chat.oracle.commands import DIRECTORY, actor_of, log_name, name_of
from telegraft.harness.chat.oracle.history_records import Call, call_order, reply_record
from telegraft.spec import chat as spec

ANOMALIES: Mapping[str, str] = {
    "stale-read": "a reply missed a write that was acknowledged before the request was sent",
    "time-travel": "a reply showed an older state than an earlier reply",
    "read-from-the-future": "a write was visible before any client requested it",
    "order-inverted": "a write follows one in the log that was called only after it returned",
    "order-across-chats": "the ids in two logs contradict the real-time order",
    "torn-read": "a reply about several logs matches no single instant",
    "lost-write": "an acknowledged entry was replaced",
    "diverged": "two operations saw different entries at one position",
    "duplicate": "one transaction was applied twice",
    "duplicate-id": "one id was assigned twice",
    "ids-out-of-order": "ids do not increase along the log",
    "gap": "a reply omits entries that it must show",
    "phantom-message": "the log has an entry that no client requested",
    "refused-yet-done": "an operation was rejected or reported as unchanged, but its effect is visible",
    "answer-changed": "one transaction got two different responses",
    "wrong-rejection": "an operation was rejected for a reason that did not hold",
    "wrong-membership": "membership changed without a join, a leave or a removal",
    "deleted-text": "a text was shown after its deletion, or was missing before it",
    "beyond-rights": "a user performed an action that requires a higher role",
    "impossible-reply": "the request cannot get this reply in any state",
    "unknown-actor": "a user acted whom no operation can have created",
    "unexplained": "no order of the operations explains a reply",
}
"""The anomaly classes and their descriptions."""

NS_PER_S = 1_000_000_000
NS_PER_MS = 1_000_000


class Anomaly(NamedTuple):
    """A violation: its key in ``ANOMALIES``, its log, a sentence, and the few calls that show it."""

    name: str
    log: int
    text: str
    calls: tuple[Call, ...]

    @classmethod
    def of(cls, name: str, log: int, text: str, *calls: Call) -> Anomaly:
        """Return an anomaly whose sentence ends with the list of its calls."""
        distinct = tuple(sorted(set(calls), key=call_order))
        return cls(name, log, f"{text} ({', '.join(map(name_call, distinct))})", distinct)

    @property
    def reason(self) -> Message:
        summary = f"in {log_name(self.log)}: {self.text}"
        return replace(Message.of(f"{self.name} {summary}"), summary=summary)


def entry_name(log: int, seq: int) -> str:
    if log == DIRECTORY and not seq:
        return "a user"
    return f"{'user' if log == DIRECTORY else 'message'} {seq}"


def describe_order(earlier: Call, first: str, later: Call, second: str, gap_name: str) -> str:
    """Return a sentence on what two calls did, of which ``later`` began after ``earlier`` had returned."""
    began_ns = later.operation.call
    decimals = _distinguishing_decimals(earlier.end_ns, began_ns)
    gap = f"{(began_ns - earlier.end_ns) / NS_PER_MS:.{max(3, decimals - 3)}f} ms"
    return (
        f"{name_call(earlier)} {first} at {_seconds(earlier.end_ns, decimals)}; "
        f"{name_call(later)}, which began at {_seconds(began_ns, decimals)}, {second}: {gap} {gap_name}"
    )


def describe_call(call: Call) -> str:
    """Describe a call in words: its name, user, transaction, times and reply."""
    op = call.operation
    began = _seconds(op.call)
    ended = "never answered" if op.ret is None else f"answered at {_seconds(op.ret)}"

    name = name_call(call)
    actor = actor_of(call.command)
    if actor is not None:
        name += f" of user {actor}"
    transaction = getattr(call.command, "txn_id", None)
    if transaction is not None:
        name += f", transaction {transaction!r}"
    return f"{name} (called at {began}, {ended}: {describe_reply(call.reply)})"


def name_call(call: Call) -> str:
    return f"{name_of(call.command)} #{call.index}"


def describe_reply(reply: spec.Reply | None) -> str:
    """Summarize a reply, as in "seq 5, message_id 77 as of 5" or "3 members as of 5"."""
    if reply is None:
        return "outcome unknown"
    if isinstance(reply, spec.Rejected):
        return f"rejected, {reply.reason}, as of {reply.as_of}"
    if isinstance(reply, spec.Messages) and reply.items:
        return f"messages {reply.items[0].seq} to {reply.items[-1].seq} as of {reply.as_of}"

    record = reply_record(reply)
    kind = record.pop("type")
    as_of = record.pop("as_of")
    parts = []
    for key, value in record.items():
        if isinstance(value, list):
            parts.append(f"{len(value)} {kind}")
        else:
            parts.append(f"{key} {value}")
    summary = ", ".join(parts) or "nothing changed"
    return f"{summary} as of {as_of}"


def _seconds(time_ns: int, decimals: int = 3) -> str:
    return f"{time_ns / NS_PER_S:.{decimals}f} s"


def _distinguishing_decimals(*times_ns: int) -> int:
    """Return 3, 6 or 9: the fewest decimals of a second at which different times print differently."""
    instants = set(times_ns)
    for decimals in (3, 6):
        printed = {_seconds(instant, decimals) for instant in instants}
        if len(printed) == len(instants):
            return decimals
    return 9
