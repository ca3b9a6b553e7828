"""Runs one check by itself, with stand-ins for the run and its cluster."""

import io
import json
from collections import Counter
from types import SimpleNamespace

import trio

from telegraft.harness.checks.check import Context
from telegraft.harness.run.system_params import SystemParams
from telegraft.harness.systems.service.adapter import adapter_for
from telegraft.harness.systems.service.replies import typed_reply
from telegraft.harness.systems.service.tests.line_store import Store
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import Findings, decide
from telegraft.harness.verdict.merge import merge
from telegraft.harness.verdict.result_keys import SystemKeys
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.workload import Request

VALID = HistoryCheck("valid", "all is explained")

FAULT = "the start of a fault"


def check_of(kind, cluster=None, system=None, **params):
    """Return the check of a run that has no others, except those that it needs."""
    system = system or Table()
    fields = {"seed": 1, "adapter": "table", "model": system.model, "operations": ("read", "write")}
    run = SimpleNamespace(
        cluster=cluster,
        recorder=Recorder(io.BytesIO(), lanes=1),
        machine=SimpleNamespace(move_on_after=trio.move_on_after),
        enter=lambda phase: None,
        observer=None,
        nemesis=None,
        time_scale=1,
        check_deadline_s=60,
        liveness="",
    )
    return Context(run, system, SystemParams(**fields | params)).need(kind)


def merged(check, history, *more):
    """Return the findings of a run in which the check has judged this result, and others have found ``more``."""
    findings = merge(Findings(history, {}, {}, 0), [*check.judge(history), *more])
    check.describe(findings, SystemKeys())
    return findings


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
    return SimpleNamespace(
        nodes=nodes, sites=SITES, links=SimpleNamespace(**{"routes": {}, "reply_bytes": Counter} | links)
    )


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
