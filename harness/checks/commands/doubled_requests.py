"""Runs the copier of the family ``double-request``, and tells the verdict which requests it has doubled."""

import re
from collections.abc import Iterable

from telegraft.harness.checks.check import Explained, Found
from telegraft.harness.checks.commands.check_command import CheckCommand
from telegraft.harness.checks.request_copier import NO_RESPONSE, Copy, RequestCopier
from telegraft.harness.checks.system_check import ServiceCheck, SystemView
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts, hints
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Findings, NotChecked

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
    def __init__(self, run: SystemView, system: System, check: CheckCommand) -> None:
        super().__init__(run, system)
        self._check = check
        self.copier: RequestCopier | None = None
        if self.params.doubles_requests and self.cluster.nodes:
            port = self.system.description.port
            addresses = {node: (site.bind_host, port) for node, site in self.cluster.sites.items()}
            recorder = run.recorder
            self.copier = RequestCopier(
                self.cluster, self.params.topology, addresses, recorder.now_ns, lambda: recorder.operations_completed
            )

    async def while_running(self) -> None:
        if self.copier:
            await self.copier.run()

    def judge(self, history: HistoryCheck) -> Found:
        copier = self.copier
        started = (self.params.families[entry.family] for entry in self.run.recorder.ledger.entries)
        has_tried = any(family.requires == "load" for family in started)
        if copier and has_tried and not copier.sent:
            yield doubts.NothingDoubled(detail=copier.obstacle())
        elif copier and has_tried and copier.missed_traffic:
            yield doubts.RequestsNotCopied(traffic=copier.missed_traffic)

    def explain(self, findings: Findings) -> Explained:
        copier = self.copier
        if copier is None or not copier.copies:
            return

        yield from (NotChecked(f"copies of {traffic}") for traffic in copier.ignored_traffic)
        check = self._check.outcome(findings)
        if check.verdict == "invalid":
            earlier = [copy for copy in copier.copies if copy.began_ns <= (check.failed_ns or 0)]
            recent = [copy for copy in earlier if copy.ended_ns >= (check.passed_ns or 0)]
            named = list(dict.fromkeys(map(_describe, suspects(recent, check.stdout))))[:SUSPECTS_NAMED]
            if earlier:  # a worker may finish a request long after its response
                yield hints.DoublingSuspected(copies=len(recent), requests=named)
        statuses = {name: dict(sorted(route.statuses.items())) for name, route in copier.routes.items()}
        yield hints.RequestsDoubled(statuses=statuses)


def _describe(copy: Copy) -> str:
    response = copy.status if copy.status == NO_RESPONSE else f"status {copy.status}"
    return f"{copy.method} {copy.path} (its copy got {response})"
