"""The parameters of runs on Telegraft's own nodes, which replicate the chat or a user's state machine."""

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Any, ClassVar, Literal, Self

from pydantic import Field, model_validator

from telegraft.harness.cluster.network.wire import Distance
from telegraft.harness.faults.cluster_schedule import FAULT_S
from telegraft.harness.params.base import (
    DEFAULT_CHATS,
    DEFAULT_FAULTS,
    DEFAULT_NODES,
    DEFAULT_RATE,
    Checker,
    OptionFinder,
    Params,
    Subject,
)
from telegraft.harness.params.defaults import DEFAULT_CLIENTS
from telegraft.impl.cli.portable_paths import portable
from telegraft.model_checks.mutants.demo_bug_names import IN_SESSIONS
lazy from telegraft.harness.workloads.built_in_workloads import MIXES
lazy from telegraft.harness.workloads.workload import Workload

MIN_LEADER_CHANGE_S = 20.0
"""Minimum duration at which a run has enough faults on the leader to require a leader change. Other systems need one in
every run, as the only evidence that their faults last long enough."""

LOADS = ((DEFAULT_CLIENTS, DEFAULT_RATE), (10, 25.0), (8, 40.0))
"""The clients and rates of a campaign. They are light, because one action of a chat client may be many operations."""

CHATS = (4, 6)
"""With fewer, more operations overlap in each chat, and the check takes much longer."""

DISTANCES = (Distance(30, 5), Distance(150, 20), Distance(150, 100), Distance(200, 5))
"""Between the nodes, up to the longest round trip that their default options support."""


class NodeParams(Params):
    """The parameters of any run on Telegraft's nodes."""

    faults: tuple[str, ...] = DEFAULT_FAULTS
    chats: int = Field(default=DEFAULT_CHATS, ge=1, le=64)
    sessions: bool = False  # clients log in and revoke sessions
    secured: bool = False  # nodes use TLS and require tokens; needs ``sessions``
    bug: str = ""  # a name in ``telegraft.model_checks.mutants.demo_bug_names``, or empty

    @model_validator(mode="after")
    def _secured_has_sessions(self) -> Self:
        if self.secured and not self.sessions:
            raise ValueError("secured requires sessions, because the nodes reject requests without a token")
        return self

    @property
    def is_demo(self) -> bool:
        """Whether this is a ``telegraft demo`` run, whose chat is open to users."""
        return self.name == "demo" and not self.secured

    def _subject(self, **of_workload: Any) -> Subject:
        login = ["--secured"] if self.secured else ["--sessions"] if self.sessions else []
        return Subject(
            system="chat",
            default_faults=type(self).model_fields["faults"].default,
            fault_s=FAULT_S,
            has_leader=True,
            has_adapter=False,
            has_targeted_faults=False,
            min_leader_change_s=MIN_LEADER_CHANGE_S,
            bug=self.bug,
            node_options=[*login, *self._bug_option],
            **of_workload,
        )

    @property
    def _bug_option(self) -> list[str]:
        return ["--bug", self.bug] if self.bug else []


class ChatParams(NodeParams):
    """The parameters of a run of the chat's own workload."""

    kind: ClassVar[str] = "run"

    @classmethod
    def of_demo(cls, *, seed: int, bug: str, duration_s: float, nodes: int, trace: bool) -> Self:
        """Return the parameters of ``telegraft demo`` with these options."""
        return cls(seed=seed, bug=bug, duration_s=duration_s, nodes=nodes, trace=trace, sessions=bug in IN_SESSIONS)

    @property
    def subject(self) -> Subject:
        return self._subject(
            checker=Checker(model="chat"), operations=(), loads=LOADS, load_ranges={"chats": CHATS}, distances=DISTANCES
        )

    def workload(self) -> None:
        return None

    def replay_command(self, out: Path) -> str:
        """Return a ``telegraft demo`` command if one has the same effect, and else a ``telegraft harness run``."""
        command = super().replay_command(out)
        demo = ChatParams.of_demo(
            seed=self.seed, bug=self.bug, duration_s=self.duration_s, nodes=self.nodes, trace=self.trace
        )
        if command != Params.replay_command(demo.changed(workdir=self.workdir), out):
            return command

        parts = ["telegraft", "demo", "--seed", str(self.seed), "--duration", f"{self.duration_s:g}"]
        if self.nodes != DEFAULT_NODES:
            parts += ["--nodes", str(self.nodes)]
        if self.trace:
            parts += ["--trace"]
        return shlex.join([*parts, *self._bug_option, *self._out_option(out)])


class PluginParams(NodeParams):
    """The parameters of a run that tests a user's own state machine (``--state-machine``)."""

    kind: ClassVar[str] = "state-machine"

    state_machine: str  # the path of the program
    model: Literal["kv"] = "kv"

    @property
    def subject(self) -> Subject:
        checker = Checker(model=self.model)
        return self._subject(checker=checker, operations=("get", "put", "cas"), user_file=self.state_machine)

    def workload(self) -> Workload:
        return MIXES[self.model]

    def with_local_code(self, file: str, finder: OptionFinder) -> Self:
        return self.changed(state_machine=file)

    def saved(self) -> dict[str, Any]:
        return super().saved() | {"state_machine": portable(self.state_machine, self.workdir)}

    def command_options(self, faults: Sequence[str], out: Path) -> list[str]:
        more = ["--state-machine", portable(self.state_machine, self.workdir), "--model", self.model]
        return super().command_options(faults, out) + more
