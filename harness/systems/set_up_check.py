"""Checks what a run assumes about the set-up of a system, before the verdict blames or clears that system.

Evidence against an assumption is a doubt, and also sets aside a violation that the mistake can explain. A mere
suspicion is a warning. The checks of keys and values need a built-in workload, whose meaning is known.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import trio

from harness.cluster.topology import node_label
from harness.faults.ledger import Unreached
from harness.faults.tier_links import calling_nodes
from harness.report import doubts
from harness.report.remarks import Doubt
from harness.run.bank_workload import Transfers
from harness.run.built_in_workloads import DigitCounter, Mix
from harness.run.checker_process import HistoryCheck
from harness.run.disk_findings import printable
from harness.run.recorder import Recorder
from harness.systems import initial_data, paged_reads, read_values, shared_sockets
from harness.systems.adapter_check import data_survives
from harness.systems.cluster import SystemCluster
from harness.systems.opening_balances import wait_for_accounts
from harness.systems.other_runs import OtherRuns
from harness.systems.params import SystemParams
from harness.systems.service.adapter import DescribedService, scratch_patterns
from harness.systems.shared_files import OTHER_RUN, SharedFiles
from harness.systems.system import System
from harness.systems.violation_text import NEVER_LOSSES
from impl.runtime.supervisor import TimeLimit
from linearizability.models.bank_total import NEGATIVE_BALANCE, UNEXPECTED_ACCOUNT
from linearizability.report.formatting import shortened

FILES_NAMED = 3
VALUE_CHARS = 60

REGISTERS = ("register", "cas-register")
SETS = ("set", "eventual-set")

NEVER_PAGING = (*NEVER_LOSSES, NEGATIVE_BALANCE)

MIN_REPLICATION_BYTES = 10
"""The least that a peer must be sent to learn the key and the value of an update."""

SOCKET_POLL_S = 0.2

USUAL_KEYS = "keys"
"""What a run claims, so that one that starts at the same time uses other keys."""

DELETION_TRIALS = 2
"""A system that loses a value now and then must not pass for a health check that deletes it."""


class Mistake(NamedTuple):
    doubt: Doubt
    explains_violation: bool = True


class Conclusion(NamedTuple):
    history_check: HistoryCheck  # without a violation that a mistake explains
    doubts: list[Doubt]
    warnings: list[str]


class SetUpCheck:
    """Collects the evidence of one run. ``timeout_s`` is the time limit of an operation."""

    def __init__(
        self, system: System, params: SystemParams, cluster: SystemCluster, recorder: Recorder, timeout_s: float
    ) -> None:
        self._system = system
        self._service = system if isinstance(system, DescribedService) else None
        self._params = params
        self._names = params.topology.names
        self._cluster = cluster
        self._recorder = recorder
        self._reader = initial_data.KeyReader(system, cluster.sites, params.shape, timeout_s)
        self._deleted_from: int | None = None  # the first record of the history after the health check deleted data

        self._other_runs = OtherRuns(params.user_file)
        sites = cluster.all_sites.values()
        self._scratch = [pattern for site in sites for pattern in scratch_patterns(system, site)]
        self._files = SharedFiles(cluster, self._scratch, self._other_runs)
        self._contacted: set[int] = set()  # the nodes to which client programs connected before the workload
        self._socket: shared_sockets.SharedSocket | None = None
        self.initial = initial_data.InitialData()

    async def before_workload(self) -> None:
        self._contacted = self._cluster.links.nodes_with_clients(or_connections=True)  # the harness connects only later
        await trio.to_thread.run_sync(self._files.scan)
        may_have_data = self._other_runs.claim(USUAL_KEYS) or bool(self._files.outside)
        self.initial = await initial_data.examine(self._reader, may_have_data=may_have_data)
        if isinstance(self._system.workload(), Transfers):
            await wait_for_accounts(self._system, self._reader.sites, self._reader.timeout_s)

    def close(self) -> None:
        self._other_runs.close()

    async def watch(self) -> None:
        """Look for what the nodes share while the workload runs, until canceled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._files.watch)
            while self._system.own_network and len(self._cluster.nodes) > 1 and not self._socket:
                self._socket = await trio.to_thread.run_sync(shared_sockets.find, self._cluster.nodes, self._scratch)
                await trio.sleep(SOCKET_POLL_S)

    async def after_final_reads(self, health_check_index: int, move_on_after: TimeLimit) -> None:
        """If the first keys have lost their values, test whether the health check does that.

        ``health_check_index`` is the length of the history when that check was called again.
        """
        if not await self._reader.has_lost_first_keys(self.initial.first_generation):
            return
        for _ in range(DELETION_TRIALS):
            if await data_survives(self._system, self._system.is_healthy, self._cluster.sites, move_on_after) != "no":
                return
        self._deleted_from = health_check_index

    @property
    def check_options(self) -> dict[str, str]:
        """If new registers have a value, the option with which the checker finds only violations beyond that."""
        default = self.initial.default
        if default is None or self._params.model_name not in REGISTERS:
            return {}
        return {"initial": json.dumps(default.value, default=str)}

    def conclude(self, history_check: HistoryCheck, history: Path) -> Conclusion:
        """Also tell the ledger which faults have tested nothing."""
        workload = self._system.workload()
        is_invalid = history_check.verdict == "invalid"
        reads = None
        has_unique_values = type(workload) is DigitCounter or (type(workload) is Mix and not workload.increments)
        if is_invalid and has_unique_values:
            assert isinstance(workload, Mix)
            reads = read_values.classify(history, workload)

        mistakes = [*self._client_mistakes(history_check, reads), *self._data_mistakes(history_check)]
        if reads and not reads.kinds["written"]:  # a worker may never have run
            crashes = {number: self._cluster.nodes[number].crashed for number in self._names}
            mistakes += [Mistake(doubts.NodeCrashed(node=node, detail=text)) for node, text in crashes.items() if text]
        if is_invalid and (size := self._page_size(history_check, history)):
            mistakes.append(Mistake(doubts.ReadsPaged(size=size), history_check.anomaly not in NEVER_PAGING))
        warnings = list(self._warnings())
        if is_invalid and any(mistake.explains_violation for mistake in mistakes):
            reason = f"the history has a violation, which the set-up may have caused: {history_check.reason}"
            history_check = HistoryCheck("unknown", reason, history_check.check_s, history_check.operations)
        elif is_invalid:
            warnings += self._possible_causes(history_check, reads)
        elif self._shared and not mistakes:
            warnings.append(f"{self._shared.finding}. On separate machines, they could not")
        return Conclusion(history_check, [mistake.doubt for mistake in mistakes], warnings)

    # --- evidence ---

    def _client_mistakes(self, check: HistoryCheck, reads: read_values.ReadValues | None) -> Iterator[Mistake]:
        if self._service and (answer := self._service.extra_answer()):
            yield Mistake(doubts.ExtraAnswer(answer=answer))
        if self._service and (status := self._service.statuses.error_as_null) and check.verdict == "invalid":
            yield Mistake(doubts.ErrorTakenForNull(status=status), check.anomaly not in NEVER_LOSSES)

        if reads and reads.miss_all_writes and reads.are_mostly("wrapped"):
            yield Mistake(doubts.ValueWrapped(value=_quoted(reads.examples["wrapped"])))
        if reads and reads.are_mostly("of another key"):
            yield Mistake(doubts.KeyIgnored())
        if reads and reads.are_mostly("number of adds"):
            yield Mistake(doubts.AmountIgnored())
        if default := self.initial.default:
            doubt = doubts.NewKeyHasValue(key=default.key, value=_quoted(default.value))
            yield Mistake(doubt, not self.check_options or bool(reads and reads.miss_all_writes))

        # The program of a node is asked whether that node is healthy, so even one that seeks the leader must reach it.
        if ignored := [node for node in self._unused_nodes if node not in self._contacted]:
            yield Mistake(doubts.HostIgnored(nodes=ignored), len(self._unused_nodes) == self._params.nodes)

    def _page_size(self, check: HistoryCheck, history: Path) -> int | None:
        if self._service and self._params.model in SETS:
            return paged_reads.page_size_of_sets(history)
        if self._service and UNEXPECTED_ACCOUNT in check.violations:
            return paged_reads.page_size_of_bank(history)
        return None

    @cached_property
    def _unused_nodes(self) -> list[int]:
        """The nodes to which a client program has sent nothing, although operations have succeeded."""
        if not (self._service and self._service.description.client and self._recorder.operations_succeeded):
            return []
        return sorted(self._cluster.sites.keys() - self._cluster.links.nodes_with_clients())

    def _data_mistakes(self, history_check: HistoryCheck) -> Iterator[Mistake]:
        if self._deleted_from is not None:
            is_later = max(history_check.core, default=self._deleted_from) >= self._deleted_from
            yield Mistake(doubts.HealthCheckDeletes(), is_later)

        paths = [printable(path) for path, writers in self._data_files.items() if OTHER_RUN in writers]
        if paths and history_check.verdict == "invalid":
            yield Mistake(doubts.DataFileOfOtherRun(paths=paths[:FILES_NAMED]))

        ledger = self._recorder.ledger
        families = {entry.family for entry in ledger.entries if self._params.families[entry.family].is_between_nodes}
        if families and self._shared:
            ledger.bypassed(families, Unreached("the nodes write the same data file"))

            # Replicas in one file overwrite each other's data. Without replication, the file is simply the only copy.
            needed_bytes = MIN_REPLICATION_BYTES * ledger.updates * (self._params.nodes - 1)
            yield Mistake(self._shared, self._cluster.links.peer_bytes >= needed_bytes)
        elif families and (socket := self._socket):
            ledger.bypassed(families, Unreached("the nodes are connected through a Unix socket"))
            doubt = doubts.SocketShared(
                path=printable(socket.path), client=socket.client, server=socket.server, node_names=self._names
            )
            yield Mistake(doubt, explains_violation=False)

    @cached_property
    def _data_files(self) -> dict[str, set[int]]:
        return self._files.data_files()

    @cached_property
    def _shared(self) -> doubts.DataFileShared | None:
        files = {path: ours for path, writers in self._data_files.items() if len(ours := writers - {OTHER_RUN}) > 1}
        if not files:
            return None
        nodes = sorted(set().union(*files.values()))
        return doubts.DataFileShared(
            paths=[printable(path) for path in files][:FILES_NAMED], nodes=nodes, node_names=self._names
        )

    # --- suspicions ---

    def _warnings(self) -> Iterator[str]:
        if old := self.initial.old:
            found = f"the service did not start empty: the key {old.key} had the value {_quoted(old.value)}"
            yield f"{found}, so this run used other keys. {self._outside_files()}"
        if idle := [f"node {node}" for node in self._unused_nodes if node in self._contacted]:
            yield f"the client sent no request to {' or '.join(idle)}, so stale reads there would go unseen"
        if self._files.problem:
            yield f"the nodes were not checked for shared files: {self._files.problem}"
        if self._service and self._service.do_all_nodes_lead:
            yield "every node always claimed to lead, so faults on the leader may have missed it. Check `leader`"

    def _possible_causes(self, check: HistoryCheck, reads: read_values.ReadValues | None) -> Iterator[str]:
        """Describe what could have caused a violation, as far as the run shows nothing against it."""
        if self._shared:
            yield f"{self._shared.finding}. If each should have its own, that may be the cause"
        elif self._params.nodes > 1 and self._service and not self._names and not self._cluster.links.peer_bytes:
            yield "the nodes sent each other nothing. Check that they form a cluster; for one server, use --nodes 1"
        if self._files.outside and not self.initial.first_generation:
            yield f"data of an earlier run may be the cause. {self._outside_files()}"

        if reads and reads.miss_all_writes:
            is_eventual = self._system.workload().settle_s > 0
            workers = ", that any worker runs, and that `patience_s` covers its delay" if is_eventual else ""
            yield f"no read ever returned a written value. Check that reads and writes reach the same data{workers}"
        elif reads and reads.have_no_swap:
            yield "no `cas` ever succeeded. Check its request, and the order of the old and the new value"
        model = self._params.model
        if self._names and model in ("set", "counter") and self._has_workers():
            yield f'if a worker applies the adds after the response, write model = "eventual-{model}"'
        if UNEXPECTED_ACCOUNT in check.violations:
            yield "new accounts appeared. Check that all exist from the start"
        if self._service and (status := self._service.statuses.error_as_refusal):
            yield f"`false` takes status {status} for an update that had no effect. If that is not certain, remove it"

    def _has_workers(self) -> bool:
        return not calling_nodes(self._cluster.links, self._params.topology).isdisjoint(self._names)

    def _outside_files(self) -> str:
        advice = "Keep each node's data in its own folder, with a relative path or in `volumes`"
        files = [
            f"{printable(path)} ({node_label(node, self._names)})" for path, node in sorted(self._files.outside.items())
        ]
        return f"{advice}. These files are outside: {', '.join(files[:FILES_NAMED])}" if files else advice


def _quoted(value: object) -> str:
    return shortened(json.dumps(value, default=str), VALUE_CHARS)
