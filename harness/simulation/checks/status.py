"""Samples the status of every node while faults strike, and compares it with the node's real state."""

from collections.abc import Collection
from itertools import count

from telegraft.harness.simulation.cluster.machines import Machine, NodeProcess, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event
from telegraft.impl.runtime.version import version
from telegraft.impl.storage.incarnation_file import is_same_directory

SAMPLE_STEPS = 40
"""The steps of a core between two samples. Each change of the configuration is sampled too."""

STOPPING_ALARMS = frozenset(
    {"state-diverged", "fenced", "log-diverged", "disk-hung", "state-machine-hung", "files-missing", "superseded"}
    | {"state-rebuilding", "link-stalled"}
)
SERVING_ALARMS = frozenset(
    {"state-disputed", "snapshot-lost", "clock-skew", "log-end-lost", "foreign-peer"}
    | {"results-disputed", "snapshot-unverified", "long-round-trip"}
)
"""The alarms that take a node out of service, and those that do not, as ``docs/operations/monitoring.md`` has them."""


def _true_urls(process: NodeProcess) -> dict[int, str]:
    """Return the client URLs that a node has been given for the current members."""
    raft = process.node.raft
    members = raft.driver.core.configuration.members
    urls = {process.node_id: raft.config.url} | raft.config.peer_urls
    urls |= {member.node_id: member.url for member in members if member.url}
    return {member.node_id: urls[member.node_id] for member in members if urls.get(member.node_id)}


def _true_fields(process: NodeProcess) -> dict[str, object]:
    raft = process.node.raft
    core = raft.driver.core
    urls = _true_urls(process)
    return {
        "cluster": raft.identity.cluster,
        "node_id": process.node_id,
        "run_id": raft.run_id,
        "role": core.role,
        "term": core.term,
        "leader_id": core.leader_id,
        "leader_url": urls.get(core.leader_id, ""),
        "commit_index": core.commit_index,
        "applied_index": raft.applier.applied_index,
        "last_index": core.log.last_index,
        "configuration_index": core.configuration_index,
        "peer": raft.config.reply_to,
        "url": raft.config.url,
        "peers": urls,
        "snapshot_progress_bytes": raft.snapshotter.progress_bytes,
        "alarms": raft.alarms.details(),
        "comparison": raft.comparisons.last(),
    }


def _reasons_to_refuse_reads(process: NodeProcess) -> Collection[str]:
    """Return the values that ``refuses_reads`` may have now."""
    raft = process.node.raft
    core = raft.driver.core
    reasons = raft.alarms.details().keys() - SERVING_ALARMS
    if reasons & STOPPING_ALARMS:
        return reasons

    # A leader knows the commit index only once it has written an entry of its term.
    is_new_leader = core.role == "leader" and core.log.term_at(core.commit_index) != core.term
    if raft.applier.is_blocked_by_full_disk or (is_new_leader and raft.statistics().disk_full):
        return {*reasons, "disk-full"}
    if core.leader_id and raft.driver.catch_up.backlog:
        return {*reasons, "catching-up"}
    return {*reasons, "read-timeout" if core.leader_id and raft.read_probe.times_out else ""}


def _possible_memberships(process: NodeProcess) -> Collection[str]:
    """Return the values that ``membership`` may have now: a member knows its role, and no other node has a vote."""
    raft = process.node.raft
    core = raft.driver.core
    if raft.peer_verifier.superseded:
        return ("superseded",)

    role = "voter" if core.is_voter else "learner"
    member = core.configuration.member(process.node_id)
    is_listed = member is not None and is_same_directory(member.incarnation, raft.identity.incarnation)
    if is_listed and core.configuration_index >= raft.peer_verifier.reported.configuration_index:
        return (role,)
    return (role, "learner", "waiting", "removed", "superseded")


class Statuses:
    """Checks the status of each process when it starts, and then every few steps."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._journal = journal
        self._version = version()
        self._incarnations: dict[tuple[Machine, int], set[int]] = {}  # all that each directory has had
        self._progress_bytes: dict[NodeProcess, int] = {}
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: NodeProcess) -> None:
        steps = count()
        incarnations = self._incarnations.setdefault((process.machine, process.machine.incarnation), set())
        incarnations.add(process.node.raft.identity.incarnation)

        def sample(core: Core, _event: Event, effects: Effects) -> None:
            incarnations.add(core.incarnation)
            if next(steps) % SAMPLE_STEPS == 0 or effects.configuration is not None:
                self._check(process)

        self._journal.observe(process.node.raft.driver.on_step, sample)

    def _check(self, process: NodeProcess) -> None:
        if process.has_ended:
            return

        status = process.node.raft.status()
        allowed: dict[str, Collection[object]] = {name: (value,) for name, value in _true_fields(process).items()}
        allowed["incarnation"] = self._incarnations[process.machine, process.machine.incarnation]
        allowed["version"] = (self._version,)
        allowed["refuses_reads"] = _reasons_to_refuse_reads(process)
        allowed["membership"] = _possible_memberships(process)
        for name, values in allowed.items():
            if getattr(status, name) not in values:
                truth = " or ".join(sorted(map(repr, values)))
                detail = f"the status of node {process.node_id} has {name} = {getattr(status, name)!r}, not {truth}"
                self._journal.fail("wrong-status", detail)

        subject = f"the status of node {process.node_id}"
        write_s = process.node.raft.driver.write_latency.latest_s(process.clock.now)
        if (status.write_ms is None) != (write_s is None) or abs((status.write_ms or 0) - 1000 * (write_s or 0)) > 0.1:
            self._journal.fail("wrong-status", f"{subject} has write_ms = {status.write_ms} for writes of {write_s} s")
        if status.snapshot_progress_bytes < self._progress_bytes.get(process, 0):
            self._journal.fail("wrong-status", f"{subject} has less snapshot_progress_bytes than before")
        self._progress_bytes[process] = status.snapshot_progress_bytes
