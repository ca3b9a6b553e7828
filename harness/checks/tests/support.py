"""Runs one check by itself, with the state of a run that has a stand-in for its cluster."""

import inspect
import io
import json
import math
from annotationlib import Format
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, field
from types import SimpleNamespace

import trio

from telegraft.harness.checks.commands.check_command import CheckCommand
from telegraft.harness.checks.commands.digest_command import DigestCommand
from telegraft.harness.checks.history.late_updates import LateUpdates
from telegraft.harness.checks.history.paged_reads import PagedReads
from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.checks.setup.initial_data import EmptyKeys
from telegraft.harness.checks.setup.shared_files import DataFiles
from telegraft.harness.checks.setup.tiers import Tiers
from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.faults.action_log import ActionLog
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.run.adapter.clients import AdapterClients
from telegraft.harness.run.conclusion import _unreached
from telegraft.harness.run.display import Display, View
from telegraft.harness.run.progress import RunProgress
from telegraft.harness.run.state import NO_LIMITS, RunState
from telegraft.harness.run.supervisor import Supervisor
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.service.adapter import DescribedService, adapter_for
from telegraft.harness.systems.service.replies import typed_reply
from telegraft.harness.systems.service.tests.line_store import Store
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import decide
from telegraft.harness.verdict.findings import Findings, NotReached
from telegraft.harness.verdict.merge import explained, merge, of_kind
from telegraft.harness.verdict.result_keys import SystemKeys
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.words import words_of
from telegraft.harness.workloads.workload import Request

VALID = HistoryCheck("valid", "all is explained")

FAULT = "the start of a fault"

OF_EVERY_SYSTEM = {"files": DataFiles, "keys": EmptyKeys, "late": LateUpdates, "restarts": Restarts, "tiers": Tiers}
OF_TOML_FILES = {"check": CheckCommand, "digest": DigestCommand, "pages": PagedReads}
"""The checks on which others depend, by the name of their parameter."""


@dataclass(kw_only=True)
class CheckedRun(RunState):
    checks: dict = field(default_factory=dict)  # by their class


def params_of(system=None, **changes):
    model = (system or Table()).model
    return SystemParams(**{"seed": 1, "adapter": "table", "model": model, "operations": ("read", "write")} | changes)


def state_of(params, cluster=None):
    """Return the state of a run without a folder, which ``record`` adds."""
    recorder = Recorder(io.BytesIO(), lanes=1)
    return CheckedRun(
        params=params,
        folder=None,
        cluster=SupervisedCluster({}) if cluster is None else cluster,
        schedule=Schedule(seed=1, duration_s=params.duration_s, faults=()),
        possible_faults=(),
        limits=NO_LIMITS,
        recorder=recorder,
        actions=ActionLog(),
        observer=SimpleNamespace(leader=lambda: None),
        progress=RunProgress(Display(), View(params, recorder, None)),
        supervisor=Supervisor(None),
        machine=SimpleNamespace(move_on_after=trio.move_on_after),
        time_scale=1,
        resources=ExitStack(),
    )


def check_of(kind, cluster=None, system=None, **params):
    """Return the check of a run that has no others, except those that it needs."""
    system = system or Table()
    return _created(kind, state_of(params_of(system, **params), cluster), system)


def clients_of(run, system):
    """Return the clients of the run, which have all its checks."""
    return AdapterClients(run, system, lambda: "", Restarts(run))


def beside(check, kind):
    """Return the check of this kind in the same run."""
    return _created(kind, check.run, check.system)


def _created(kind, run, system):
    if kind not in run.checks:
        names = inspect.signature(kind, annotation_format=Format.STRING).parameters
        run.checks[kind] = kind(*(_argument(name, run, system) for name in names))
    return run.checks[kind]


def _argument(name, run, system):
    if name in OF_TOML_FILES and not isinstance(system, DescribedService):
        return None
    if kind := (OF_EVERY_SYSTEM | OF_TOML_FILES).get(name):
        return _created(kind, run, system)
    if name == "words":
        return words_of(system)
    if name == "deadline":
        return math.inf
    return {"run": run, "system": system, "recorder": run.recorder, "until_end": run.resources}[name]


def merged(check, history, *more):
    """Return the findings of a run in which the check has judged this result, and others have found ``more``."""
    found = [*check.judge(history), *more]
    unreached = _unreached(check.run.recorder.ledger.entries, of_kind(NotReached, found))
    findings = merge(Findings(history, {}, {}, 0, unreached=unreached), found)
    return explained(findings, list(check.explain(findings)))


def keys_in(found):
    """Return the keys of the result among these findings, as one group."""
    groups = of_kind(SystemKeys, found.keys if isinstance(found, Findings) else found)
    return SystemKeys(**{name: getattr(group, name) for group in groups for name in group.model_fields_set})


def outcome(check, history, *more):
    """Return the verdict, followed by the codes of the doubts and warnings."""
    findings = merged(check, history, *more)
    remarks = [*findings.doubts, *findings.warnings]
    return " ".join([decide(findings, [])[0], *(remark.code for remark in remarks)])


def invalid(anomaly="lost-write", **fields):
    return HistoryCheck("invalid", "why", anomaly=anomaly, violations={anomaly: 1}, **fields)


def cluster_of(size=3, **links):
    """Return running nodes, of which the first three serve clients."""
    healthy = {"state": "up", "crashed": "", "may_exit": False, "restart_policy": None}
    nodes = {n: SimpleNamespace(node_id=n, label=f"node {n}", **healthy) for n in range(1, size + 1)}
    links = SimpleNamespace(**{"routes": {}, "reply_bytes": Counter} | links)
    return SimpleNamespace(nodes=nodes, sites=SITES, links=links, traced_disks={})


def routes(*pairs):
    return {
        (*pair, "port"): SimpleNamespace(counts=SimpleNamespace(forward_bytes=1, backward_bytes=0)) for pair in pairs
    }


def service(folder):
    """Return the system of a TOML file with a client program."""
    (folder / "store.toml").write_text('command = "true"\nport = 1\nclient = "cat"')
    return adapter_for(folder / "store.toml")()


def share_file(files, *writers):
    files.data_files = lambda: {"/data": set(writers)} if writers else {}


def record(check, folder, calls=()):
    """Begin the run's history with successful calls through node 1. Each is (f, key, value, reply), or ``FAULT``."""
    path = folder / "history.jsonl"
    path.write_bytes(b"")

    def append(line):
        with path.open("ab") as file:
            file.write(line)

    check.run.folder = SimpleNamespace(history=path, root=folder, path=folder)
    recorder = check.run.recorder = Recorder(SimpleNamespace(write=append, flush=lambda: None), lanes=64)
    for call in calls:
        if call == FAULT:
            recorder.nemesis("pause", {"phase": "start", "nodes": [1], "description": "pause node 1"})
            continue
        request = Request(*call[:3])
        recorder.invoke(0, request.f, request.recorded)
        recorder.complete(0, "ok", {"request": request.recorded, "reply": call[3], "node": 1})
    return path


class MemoryStore(Table):
    """Serves any built-in workload. ``flaw`` replaces each call, and also gets the correct implementation."""

    def __init__(self, model="register", flaw=lambda apply, *call: apply(*call), delay_s=0.001):
        super().__init__(model)
        self.flaw = flaw
        self.delay_s = delay_s
        self.store = Store(model)
        self.balances = {"ann": 60, "bob": 40}
        self.asked = []  # the node of each call

    async def ask(self, connection, f, key, value):
        self.asked.append(connection)
        await trio.sleep(self.delay_s)
        return self.flaw(self.apply, f, key, value)

    def apply(self, f, key, value):
        if self.model != "bank-total":
            answer = json.loads(self.store.answer(json.dumps({"f": f, "key": key, "value": value})))
            return typed_reply(self.model, f, answer["value"])
        if f == "read":
            return dict(self.balances)
        if self.balances[value["from"]] < value["amount"]:
            return False
        self.balances[value["from"]] -= value["amount"]
        self.balances[value["to"]] += value["amount"]
        return True
