"""Defines ``RunView``: all that a check sees of its run. A check can change none of it, and mypy enforces that."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, Protocol

from telegraft.harness.cluster.machine_load import LoadMonitor
from telegraft.harness.cluster.node import SupervisedCluster
from telegraft.harness.faults.action_log import ActionLog
from telegraft.harness.faults.family import Fault, FaultPlan
from telegraft.harness.faults.ledger import Causes, Entry, FaultOutcome
from telegraft.harness.faults.outage import Outages
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.faults.worker_readiness import Workers
from telegraft.harness.message import Text
from telegraft.harness.params.base import Params
from telegraft.harness.saved_runs.run_folder import RunFolder
from telegraft.harness.workloads.add_backlog import Shortfall
from telegraft.harness.workloads.recorder import Tally
from telegraft.harness.workloads.workload import Workload

type EarlyEnd = Literal["failed-check", "fail-fast"]
"""Why a check asks to leave out the remaining faults."""


@dataclass(frozen=True)
class Course:
    """How the run has gone so far."""

    workload: Workload | None = None  # of the generic clients, once they have begun
    first_generation: int = 0  # of its keys
    initial: str | None = None  # in JSON, the value of a new key, if the system has turned out to have one
    has_ended_early: bool = False  # one client alone has failed, so there are no faults and no final reads
    faults_end: EarlyEnd | Literal["time-limit"] | None = None  # why they have ended before their schedule
    duration_s: float = 0.0  # of the workload
    recovery_index: int = 0  # the length of the history when the wait for the recovery began
    liveness: Text = ""  # what has made no progress after the faults
    has_read_everything: bool = False
    shortfall: Shortfall | None = None  # if the final reads have lacked acknowledged adds
    promotion: str = ""  # the outcome of an attempt to make a damaged node lead the final reads
    was_set_up_again: bool = False  # before the final reads, since no operation had succeeded
    is_complete: bool = False  # the clients have finished, and no error or signal has cut the run short


class Progress(Protocol):
    """The display of the run."""

    def enter(self, phase: str) -> None: ...

    def alert(self, text: str) -> None:
        """Show a finding before the verdict."""

    def expect_delay(self, longest_s: float) -> None:
        """Keep a campaign from canceling the run during a wait."""


class LedgerView(Protocol):
    """See ``FaultLedger``."""

    @property
    def entries(self) -> Sequence[Entry]: ...
    @property
    def updates(self) -> int: ...

    def outcome(self, entry: Entry, unreached: Causes) -> FaultOutcome: ...


class RecorderView(Protocol):
    """See ``Recorder``."""

    @property
    def ledger(self) -> LedgerView: ...
    @property
    def started_ns(self) -> int: ...
    @property
    def records(self) -> int: ...
    @property
    def tallies(self) -> Mapping[str, Tally]: ...
    @property
    def replies_by_node(self) -> Mapping[int, int]: ...
    @property
    def operations_completed(self) -> int: ...
    @property
    def operations_succeeded(self) -> int: ...
    @property
    def counted_successes(self) -> int: ...
    @property
    def never_succeeded(self) -> list[str]: ...

    def now_ns(self) -> int: ...


class NemesisView(Protocol):
    """See ``Nemesis``."""

    @property
    def started(self) -> Mapping[FaultPlan, Entry]: ...
    @property
    def active(self) -> Mapping[int, Fault]: ...
    @property
    def problems(self) -> Sequence[Text]: ...
    @property
    def notes(self) -> Sequence[Text]: ...
    @property
    def workers(self) -> Workers: ...
    @property
    def outages(self) -> Outages: ...


class RunView[P: Params = Params, C: SupervisedCluster[Any] = SupervisedCluster[Any]](Protocol):
    @property
    def params(self) -> P: ...
    @property
    def folder(self) -> RunFolder: ...
    @property
    def cluster(self) -> C:
        """It has no nodes if it could not be created."""

    @property
    def schedule(self) -> Schedule: ...
    @property
    def nemesis(self) -> NemesisView | None:
        """None until the faults begin."""

    @property
    def actions(self) -> ActionLog: ...
    @property
    def recorder(self) -> RecorderView: ...
    @property
    def course(self) -> Course: ...
    @property
    def progress(self) -> Progress: ...
    @property
    def machine(self) -> LoadMonitor:
        """Its ``move_on_after`` allows for a busy machine."""

    @property
    def time_scale(self) -> float:
        """How many times as long as usual the run's timers are."""

    @property
    def is_interrupted(self) -> bool: ...

    def leader(self) -> int | None: ...
