"""Lists the timeouts of a plan's nodes, and draws the lengths of faults on both sides of each."""

from collections.abc import Iterable, Iterator
from random import Random

from msgspec.structs import replace

from telegraft.harness.randomness import deck
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.cluster.small_limits import limits_of
from telegraft.impl.http import limits as http_limits
from telegraft.impl.node.comparison import rounds
from telegraft.impl.node.disk import disk_watchdog
from telegraft.impl.node.integrity import log_guard
from telegraft.impl.node.membership import cluster_clock, foreign_peers
from telegraft.impl.node.node import LOG_CLOSE_TIMEOUT_S
from telegraft.impl.node.requests import request_routing
from telegraft.impl.node.threads import disk_io
from telegraft.impl.raft import leader
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.processes.hand_over import HAND_OVER_ELECTION_TIMEOUTS
from telegraft.impl.transport import links, tcp

SHORTER = (0.7, 0.99)
LONGER = (1.02, 1.4)
"""The lengths of faults, as multiples of a timeout. Most timeouts begin to run a little after the fault."""


def timeouts_of(plan: Plan) -> dict[str, float]:
    """Return the times in seconds after which a node of this plan acts on a lasting fault, by name."""
    limits = limits_of(plan.limits)

    def option(name: str) -> int:
        return int(plan.options.get(name, NodeConfig.model_fields[name].default))

    tick_s = option("tick_ms") / 1000
    election_s = option("election_ticks") * tick_s
    return {
        "heartbeat": option("heartbeat_ticks") * tick_s,
        "lease": option("lease_ms") / 1000 or election_s,
        "election": election_s,
        "longest election": 2 * election_s,
        "transfer on a full disk": leader.DISK_FULL_TRANSFER_TIMEOUTS * election_s,
        "step-down on a hung disk": leader.STALLED_ELECTION_TIMEOUTS * election_s,
        "handover": HAND_OVER_ELECTION_TIMEOUTS * election_s,
        "request": limits.request_timeout_s,
        "wait for a leader": request_routing.LEADER_WAIT_S,
        "full write queue": limits.long_wait_s,
        "queued write": limits.max_wait_s,
        "membership change": http_limits.CHANGE_TIMEOUT_S,
        "busy disk": disk_io.HANGS_AFTER_S,
        "retry on a full disk": disk_io.RETRY_S,
        "hung disk alarm": (disk_watchdog.HANG_CHECKS + 1) * limits.disk_check_s * max(election_s, 1),
        "closing the log": LOG_CLOSE_TIMEOUT_S,
        "open transaction": limits.commit_period_s,
        "progress marks": log_guard.MARK_PERIOD_S,
        "snapshot retry": limits.snapshot_pause_s,
        "active snapshot transfer": limits.transfer_active_s,
        "stalled snapshot transfer": limits.transfer_stalled_s,
        "comparison": rounds.MIN_PEER_TIMEOUT_S,
        "clock report": cluster_clock.ANSWER_TIMEOUT_MS / 1000,
        "foreign peer": foreign_peers.GONE_AFTER_S,
        "peer connect": tcp.SECURE_CONNECT_TIMEOUT_S if plan.tls else tcp.CONNECT_TIMEOUT_S,
        "peer handshake": tcp.HELLO_TIMEOUT_S,
        "peer send": tcp.SEND_TIMEOUT_S,
        "peer acknowledgment": tcp.ACKNOWLEDGE_TIMEOUT_MS / 1000,
        "peer reconnect": tcp.RECONNECT_MAX_S,
        "former peer": links.LINGER_S,
        "subscription without a leader": limits.leaderless_s,
        "stream keep-alive": limits.stream_keep_alive_s,
        "request body": http_limits.BODY_TIMEOUT_S,
        "response": limits.send_timeout_s,
        "idle connection": limits.keep_alive_timeout_s,
        "graceful shutdown": limits.graceful_timeout_s,
    }


def lengths_around(random: Random, timeouts_s: Iterable[float]) -> Iterator[float]:
    """Yield lengths of faults without end. Each round has one below and one above every timeout, in random order."""
    sides = [(timeout_s, side) for timeout_s in sorted(set(timeouts_s)) for side in (SHORTER, LONGER)]
    for timeout_s, side in deck(random, sides):
        yield round(timeout_s * random.uniform(*side), 3)


def until_faults_end(plan: Plan) -> Plan:
    """Return the plan with a duration that cuts no fault short, unless the fault has waited for its trigger."""
    ends_s = [fault.at_s + fault.delay_s + fault.duration_s + 0.001 for fault in plan.faults]
    return replace(plan, duration_s=round(max([plan.duration_s, *ends_s]), 3))
