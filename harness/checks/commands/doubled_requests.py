"""Runs the copier of the family ``double-request``, and tells the verdict which requests it has doubled."""

import re
from collections.abc import Iterable
from contextlib import ExitStack

from telegraft.harness.checks.check import Context, Found, ServiceCheck
from telegraft.harness.checks.commands.check_command import CheckCommand
from telegraft.harness.checks.request_copier import NO_RESPONSE, Copy, RequestCopier
from telegraft.harness.run.system_cluster import SystemCluster
from telegraft.harness.verdict import doubts, hints
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings
from telegraft.harness.verdict.result_keys import SystemKeys

SUSPECTS_NAMED = 4

WORD = re.compile(r"[\w-]+")


def suspects(copies: Iterable[Copy], output: Iterable[str]) -> list[Copy]:
    """Rank the copies: first those whose path has an id that ``check`` has printed, then accepted and recent ones."""
    ids = {word for line in output for word in WORD.findall(line) if any(map(str.isdigit, word))}

    def rank(copy: Copy) -> tuple[int, bool, int]:
        printed = ids.intersection(WORD.findall(copy.path))
        return sum(map(len, printed)), copy.is_accepted, copy.began_ns  # a short number may be a count

    return sorted(copies, key=rank, reverse=True)


class DoubledRequests(ServiceCheck):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        context.need(CheckCommand)  # ``describe`` reads its key

    def before_start(self, cluster: SystemCluster, until_end: ExitStack) -> None:
        if self.params.doubles_requests:
            addresses = {node: (site.bind_host, self.system.description.port) for node, site in cluster.sites.items()}
            recorder = self.run.recorder
            self.context.copier = RequestCopier(
                cluster, self.params.topology, addresses, recorder.now_ns, lambda: recorder.operations_completed
            )

    async def while_running(self) -> None:
        if self.context.copier:
            await self.context.copier.run()

    def judge(self, history: HistoryCheck) -> Found:
        copier = self.context.copier
        started = (self.params.families[entry.family] for entry in self.run.recorder.ledger.entries)
        has_tried = any(family.requires == "load" for family in started)
        if copier and has_tried and not copier.sent:
            yield doubts.NothingDoubled(detail=copier.obstacle())
        elif copier and has_tried and copier.missed_traffic:
            yield doubts.RequestsNotCopied(traffic=copier.missed_traffic)

    def describe(self, findings: Findings, keys: SystemKeys) -> None:
        copier = self.context.copier
        if copier is None or not copier.copies:
            return

        findings.not_checked += [f"copies of {traffic}" for traffic in copier.ignored_traffic]
        check = keys.check
        if check and check.verdict == "invalid":
            earlier = [copy for copy in copier.copies if copy.began_ns <= (check.failed_ns or 0)]
            recent = [copy for copy in earlier if copy.ended_ns >= (check.passed_ns or 0)]
            named = list(dict.fromkeys(map(_describe, suspects(recent, check.stdout))))[:SUSPECTS_NAMED]
            if earlier:  # a worker may finish a request long after its response
                findings.hints.append(hints.DoublingSuspected(copies=len(recent), requests=named))
        statuses = {name: dict(sorted(route.statuses.items())) for name, route in copier.routes.items()}
        findings.hints.append(hints.RequestsDoubled(statuses=statuses))


def _describe(copy: Copy) -> str:
    response = copy.status if copy.status == NO_RESPONSE else f"status {copy.status}"
    return f"{copy.method} {copy.path} (its copy got {response})"
