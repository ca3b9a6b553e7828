"""Defines ``RunState``, which a run shares with its clients. Checks get it too, but only as a ``RunView``."""

import math
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from telegraft.harness.checks.run_view import Course
from telegraft.harness.cluster.machine_load import LoadMonitor
from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.faults.action_log import ActionLog
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.params.base import Params
from telegraft.harness.run.node_status import StatusObserver
from telegraft.harness.run.progress import RunProgress
from telegraft.harness.run.supervisor import Supervisor
from telegraft.harness.saved_runs.run_folder import RunFolder
from telegraft.harness.verdict.doubts import NodeCrashed
from telegraft.harness.workloads.recorder import Recorder


class TimeLimits(NamedTuple):
    """What a campaign allows a run."""

    deadline: float = math.inf  # the Unix time at which it interrupts the run
    faults_s: float = math.inf  # the longest time of its faults, if it has neither tiers nor crash images


NO_LIMITS = TimeLimits()


@dataclass(kw_only=True)
class RunState[P: Params = Params, C: SupervisedCluster[Any] = SupervisedCluster[Any]]:
    """A run begins a new one if it has to create its cluster again."""

    params: P
    folder: RunFolder
    cluster: C
    schedule: Schedule  # after the faults, it has the choices that were made meanwhile
    possible_faults: tuple[str, ...]  # the families that could be requested for this cluster
    limits: TimeLimits
    recorder: Recorder
    actions: ActionLog
    observer: StatusObserver
    progress: RunProgress
    supervisor: Supervisor
    machine: LoadMonitor
    time_scale: float
    resources: ExitStack  # closed after the report, or with a cluster that is replaced

    nemesis: Nemesis | None = None
    course: Course = field(default_factory=Course)
    crashes: list[NodeCrashed] = field(default_factory=list)
    kills_s: list[float] = field(default_factory=list)  # when a fault took a node down, apart from power losses

    @property
    def is_interrupted(self) -> bool:
        return self.supervisor.is_interrupted

    def leader(self) -> int | None:
        return self.observer.leader()
