"""Checks Kafka-style logs, like the ``kafka`` workloads of Jepsen and Maelstrom.

Producers send messages to keys and get their offsets. Consumers poll the keys that are assigned to them, and may lag.
See ``kafka_operations`` for the operations, and ``kafka_anomalies`` for what is checked.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation
from linearizability.limits import gc_paused, ticking
from linearizability.model import NO_REPLY, Model, ModelError
from linearizability.models.kafka_anomalies import CLASSES, NONMONOTONIC_POLL, POLL_SKIP, Analysis
from linearizability.models.kafka_operations import SUBSCRIBE, WITH_STEPS, parse_call
from linearizability.vacuity import require
from linearizability.values import literal
from linearizability.verdict import Decision, Verdict

AFTER_REBALANCE = (NONMONOTONIC_POLL, POLL_SKIP)
"""What a history with subscriptions allows: the system may move a key between consumers at any time."""


class Kafka(Model[None]):
    """Logs by key, checked by ``decide`` alone. A poll's reply depends on its consumer, so there is no ``step``."""

    name = "kafka"
    guarantee = "ordered delivery"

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
            return f"{literal(request)}, {NO_REPLY[operation.outcome]}"
        return literal(operation.output)

    @gc_paused()
    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        analysis = Analysis([parse_call(op) for op in ticking(operations, tick)], tick)
        is_subscribed = any(op.input[0] == SUBSCRIBE for op in operations)
        found = [anomaly for anomaly in CLASSES if anomaly in analysis.counts]
        allowed = tuple(anomaly for anomaly in found if is_subscribed and anomaly in AFTER_REBALANCE)
        forbidden = [anomaly for anomaly in found if anomaly not in allowed]

        decision = self._violation(analysis, forbidden) if forbidden else self._confirm(analysis)
        examples = [analysis.examples[anomaly] for anomaly in forbidden]
        examples += [replace(analysis.examples[anomaly], is_allowed=True) for anomaly in allowed]
        return replace(decision, allowed_anomalies=allowed, examples=tuple(examples))

    def _violation(self, analysis: Analysis, forbidden: Sequence[str]) -> Decision:
        first = analysis.examples[forbidden[0]]
        return Decision(
            Verdict.INVALID,
            f"{self.guarantee} is violated: {first.sentence}",
            core=first.core,
            anomaly=first.anomaly,
            offending=max(first.core, key=lambda op: op.ret or 0),
            counts={anomaly: analysis.counts[anomaly] for anomaly in forbidden},
            cycle=first.cycle,
        )

    def _confirm(self, analysis: Analysis) -> Decision:
        """Decide a history without forbidden anomalies."""
        acknowledged = sum(send.op.outcome is OK for send in analysis.sends.values())
        has_polled = bool(analysis.first_polls)
        if vacuous := require(has_update=has_polled or acknowledged > 0, has_read=has_polled):
            return vacuous

        reason = (
            f"{self.guarantee} holds: the polls agree with the sends, and leave out no earlier message. "
            f"Messages: {acknowledged:,} acknowledged, {len(analysis.first_polls):,} polled"
        )
        if not analysis.unconfirmed:
            return Decision(Verdict.VALID, reason)

        unpolled = f"nobody polled {len(analysis.unconfirmed):,} of {acknowledged:,} acknowledged messages"
        if analysis.began_final_polls:
            reason = (
                f"{unpolled}, which may be lost: the final polls were not answered, or ended before they reached them. "
                "Poll until nothing is left"
            )
            return Decision(Verdict.UNKNOWN, reason)
        warning = (
            f"{unpolled}, the last of their keys. Consumers may lag, so that is allowed. "
            "To check them, assign every key after the last send, and poll until nothing is left"
        )
        return Decision(Verdict.VALID, reason, warnings=(warning,))
