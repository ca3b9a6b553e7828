"""Checks Kafka-style logs, like the ``kafka`` workloads of Jepsen and Maelstrom.

Producers send messages to keys and get their offsets. Consumers poll the keys that are assigned to them, and may lag.
The module ``operations`` describes the operations. ``logs``, ``order`` and ``delivery`` check them, and ``anomalies``
names what they find.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation, by_call
from linearizability.limits import gc_paused, ticking
from linearizability.model import NO_REPLY, Model, ModelError
from linearizability.models.kafka.anomalies import CLASSES, EXPLAINED_BY_POLLS, Anomalies, proven_at
from linearizability.models.kafka.delivery import Delivery, check_delivery
from linearizability.models.kafka.logs import Logs
from linearizability.models.kafka.operations import (
    EXPECTED_REPLY,
    IRRELEVANT_FIELDS,
    REBALANCE_LOG,
    SEEK_TO_BEGINNING,
    WITH_STEPS,
    Call,
    parse_call,
    partial_results,
)
from linearizability.models.kafka.order import check_poll_order, check_send_order
from linearizability.vacuity import require
from linearizability.values import literal
from linearizability.verdict import Decision
from linearizability.wording import holds, no_decision, refuted


class Kafka(Model[None]):
    """Logs by key, checked by ``decide`` alone. A poll's reply depends on its consumer, so there is no ``step``."""

    name = "kafka"
    guarantee = "ordered delivery"
    reads_fields = (REBALANCE_LOG, SEEK_TO_BEGINNING, *IRRELEVANT_FIELDS)

    def init(self) -> None:
        return None

    def step(self, state: None, input: Any, output: Any) -> Iterable[None]:
        raise ModelError(f"the model {self.name} has no sequential steps. Check the whole history with it")

    def observes(self, input: Any, output: Any) -> bool:
        return input[0] in ("poll", "txn")

    def describe_operation(self, operation: Operation) -> str:
        f, request = operation.input
        if f not in WITH_STEPS:
            return super().describe_operation(operation)
        if operation.output is UNKNOWN:
            return f"{literal(partial_results(operation) or request)}, {NO_REPLY[operation.outcome]}"
        return literal(operation.output)

    @gc_paused()
    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        calls = [parse_call(op) for op in ticking(sorted(operations, key=by_call), tick)]
        logs = Logs(calls, tick)
        check_send_order(logs)
        check_poll_order(logs)
        delivery = check_delivery(logs)

        found = logs.anomalies
        forbidden = [anomaly for anomaly in CLASSES if anomaly in found.forbidden]
        if EXPLAINED_BY_POLLS.issuperset(forbidden) and (unread := _unread_results(calls)):
            return unread
        earliest = min(forbidden, key=lambda anomaly: proven_at(found.forbidden[anomaly]), default=None)
        forbidden.sort(key=lambda anomaly: anomaly != earliest)
        allowed = tuple(anomaly for anomaly in CLASSES if anomaly in found.allowed and anomaly not in forbidden)
        examples = [found.forbidden[anomaly] for anomaly in forbidden]
        examples += [found.allowed[anomaly] for anomaly in allowed]

        decision = self._violation(found, forbidden) if forbidden else self._confirm(delivery)
        return replace(decision, allowed_anomalies=allowed, examples=tuple(examples))

    def _violation(self, found: Anomalies, forbidden: Sequence[str]) -> Decision:
        first = found.forbidden[forbidden[0]]
        decision = refuted(self.guarantee, first, {anomaly: found.counts[anomaly] for anomaly in forbidden})
        return replace(decision, offending=max(first.core, key=lambda op: op.ret or 0))

    def _confirm(self, delivery: Delivery) -> Decision:
        """Decide a history without forbidden anomalies."""
        acknowledged = sum(send.op.outcome is OK for send in delivery.committed)
        if vacuous := require(has_update=bool(delivery.committed), has_read=delivery.polled > 0):
            return vacuous

        summary = f"Messages: {acknowledged:,} acknowledged, {delivery.polled:,} polled"
        valid = holds(self.guarantee, "the polls agree with the sends, and leave out no earlier message", summary)
        if not delivery.unconfirmed:
            return valid

        if all(send.op.outcome is OK for send in delivery.unconfirmed):
            total = f"{acknowledged:,} acknowledged"
        else:
            total = f"{len(delivery.committed):,} committed"
        unpolled = f"nobody polled {len(delivery.unconfirmed):,} of {total} messages"
        if delivery.began_final_polls:
            return no_decision(
                f"{unpolled}, which may be lost: the final polls were not answered, or ended before they reached them",
                "Poll until nothing is left",
            )
        advice = "To check them, assign every key after the last send, and poll until nothing is left"
        if delivery.late_poll is not None:
            late = f"operation {delivery.late_poll.index} polled after the last send to one of their keys"
            return no_decision(f"{unpolled}, which may be lost or late: {late}", advice)
        warning = f"{unpolled}, and no poll asked for them after the last send to their keys. {advice}"
        return replace(valid, warnings=(warning,))


def _unread_results(calls: Sequence[Call]) -> Decision | None:
    """Return the unknown verdict if results were ignored. They may contradict other calls, or explain them."""
    unread = [call.op for call in calls if call.has_unread_results]
    if not unread:
        return None
    fault = (
        f"the value of {len(unread):,} of the info and fail records does not fit its request, first in operation "
        f"{unread[0].index}"
    )
    return no_decision(fault, EXPECTED_REPLY)
