"""Runs one check by itself, with stand-ins for the run and its cluster."""

import io
from types import SimpleNamespace

from harness.report.result_keys import SystemKeys
from harness.run.recorder import Recorder
from harness.run.verdict import Findings
from harness.systems.checks.check import Context
from harness.systems.checks.merge import merge
from harness.systems.params import SystemParams
from harness.systems.tests.table_system import Table


def check_of(kind, cluster=None, system=None, **params):
    """Return the check of a run that has no others, except those that it needs."""
    system = system or Table()
    fields = {"seed": 1, "adapter": "table", "model": system.model, "operations": ("read", "write")}
    run = SimpleNamespace(cluster=cluster, recorder=Recorder(io.BytesIO(), lanes=1))
    return Context(run, system, SystemParams(**fields | params)).need(kind)


def merged(check, history, *more):
    """Return the findings of a run in which the check has judged this result, and others have found ``more``."""
    findings = merge(Findings(history, {}, {}, 0), [*check.judge(history), *more])
    check.describe(findings, SystemKeys())
    return findings
