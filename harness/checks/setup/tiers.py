"""Finds what a run with tiers has not tested: tiers that nothing uses, and kills and links that it has left out."""

from collections.abc import Collection, Iterable, Iterator
from itertools import product, starmap

from telegraft.harness.checks.check import Explained, Found
from telegraft.harness.checks.setup.shared_files import OTHER_RUN, DataFiles
from telegraft.harness.checks.system_check import SystemCheck, SystemView
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.topology import ALL_TIERS, FRONT, Topology, list_nodes
from telegraft.harness.faults import outage
from telegraft.harness.faults.activity import wait_until
from telegraft.harness.faults.families.client_link import ENDINGS, ClientLink
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.faults.family import FaultPlan, Target
from telegraft.harness.faults.tier_links import TierLink, calling_nodes, link_of, used_links
from telegraft.harness.params.base import Params
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts, hints, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import FaultNote, Findings, NotReached
from telegraft.harness.verdict.hints import tier_label


def unused_tiers(links: Links, topology: Topology, sharing: Iterable[Collection[int]] = ()) -> list[str]:
    """Return the tiers that have exchanged no data with the front or a client, either directly or through others.

    ``sharing`` has groups of nodes that exchange data through a file, such as a queue in SQLite.
    """
    pairs = [
        {topology.tier_of(source), topology.tier_of(target)}  # the clients count as the front
        for (source, target, _), link in links.routes.items()
        if link.counts.forward_bytes or link.counts.backward_bytes
    ]
    pairs += [set(map(topology.tier_of, nodes)) for nodes in sharing]
    used = {FRONT}
    for _ in topology.tiers:
        used = used.union(*(pair for pair in pairs if pair & used))
    return [tier for tier in topology.tiers if tier not in used]


def left_out(params: Params, used: Collection[TierLink], tested: Collection[FaultPlan]) -> Iterator[str]:
    """Name each kill of a tier and each loss of replies that a drawn schedule promises, but that was not tested."""
    topology = params.topology
    tiers = [tier for tier in params.targets or topology.members if tier in topology.members]
    for family in params.faults:
        if isinstance(params.families[family], Kill):
            hit = {plan.tier for plan in tested if plan.family == family and not outage.is_outage(plan)}
            for plan in filter(outage.is_outage, tested):
                hit.update(map(topology.tier_of, plan.order[: plan.count] if plan.family == family else ()))
            yield from (f"{family} of {tier_label(tier)}" for tier in tiers if hit.isdisjoint((tier, ALL_TIERS)))

    if ClientLink.name in params.faults:
        dropped = {(link_of(plan, topology), plan.kind) for plan in tested if plan.reset}
        for link, (kind, ending) in product(used, ENDINGS.items()):
            if (link, kind) not in dropped and not set(link).isdisjoint(tiers):
                yield f"lost replies from {tier_label(link.callee)} to {tier_label(link.caller)} with {ending}"


class Tiers(SystemCheck):
    _used_links: Collection[TierLink] = ()
    _outages: Collection[FaultPlan] = ()  # as planned

    def __init__(self, run: SystemView, system: System, files: DataFiles) -> None:
        super().__init__(run, system)
        self._files = files

    def unused(self) -> list[str]:
        sharing = [writers - {OTHER_RUN} for writers in self._files.data_files().values()]
        return unused_tiers(self.cluster.links, self.params.topology, sharing)

    async def before_faults(self, target: Target) -> None:
        self._outages = tuple(filter(outage.is_outage, self.run.schedule.faults))

        # The front may be healthy while a tier is still installing itself.
        if self.params.tiers:
            await wait_until(lambda: not self.unused(), target)

    async def after_faults(self, target: Target) -> None:
        self._used_links = tuple(used_links(self.cluster.links, self.params.topology))  # before the next health check

    def judge(self, history: HistoryCheck) -> Found:
        params = self.params
        if not params.tiers or not self.run.recorder.operations_succeeded:
            return

        if self.run.nemesis:
            yield from starmap(NotReached, self.run.nemesis.workers.unreached().items())
        if unused := self.unused():
            yield doubts.TiersUnused(tiers=unused)

        topology = params.topology
        if params.model in ("set", "counter") and calling_nodes(self.cluster.links, topology) & topology.names.keys():
            yield warnings.WorkerSuspected(model=params.model)

    def explain(self, findings: Findings) -> Explained:
        recorder = self.run.recorder
        nemesis = self.run.nemesis
        if not (self.params.tiers and nemesis and recorder.operations_succeeded):
            return

        untested = {*findings.unreached, *nemesis.workers.unreached()}  # their notes say so already
        for entry, nodes in nemesis.workers.hit_too_early().items():
            if entry not in untested:
                workers = list_nodes(sorted(nodes), self.params.topology.names)
                yield FaultNote(f"{entry.description} ({workers} had not begun to work)")

        if self.params.schedule is None:
            outcomes = {plan: recorder.ledger.outcome(one, findings.unreached) for plan, one in nemesis.started.items()}
            tested = [plan for plan in outcomes if outcomes[plan] == "tested"]
            tested = [plan for plan in tested if plan.index not in nemesis.outages.undrained]
            if faults := [*left_out(self.params, self._used_links, tested), *self._outages_left_out(tested)]:
                yield hints.TierFaultsLeftOut(faults=faults)

    def _outages_left_out(self, tested: Collection[FaultPlan]) -> Iterator[str]:
        called = {node for link in self._used_links for node in self.params.topology.members[link.callee]}
        for plan in self._outages:
            is_possible = not called.isdisjoint(plan.order[: plan.count])
            if is_possible and all(other.index != plan.index for other in tested):
                yield "the outage for idle workers" if plan.kind == outage.WHEN_IDLE else "the outage under load"
