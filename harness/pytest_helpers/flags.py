"""Declares for type checkers the command line flags that the functions in ``testing`` take as keywords.

A value may also be written as on the command line. None and False omit the flag.
"""

import os
from collections.abc import Mapping, Sequence
from typing import Literal, TypeAlias, TypedDict

from telegraft.harness.faults.family import TargetName

_Count: TypeAlias = int | str | None
_Number: TypeAlias = float | str | None
_File: TypeAlias = os.PathLike[str] | str | None


class _CampaignFlags(TypedDict, total=False):
    minutes: _Number
    jobs: _Count
    scheduler: str | None
    keep_going: bool | None
    bug: str | None
    state_machine: _File
    no_report: bool | None
    junit: _File
    markdown: _File


class RunFlags(_CampaignFlags, total=False):
    """The flags of ``telegraft harness run``."""

    seed: _Count
    name: str | None
    option: str | None
    nodes: _Count
    trace: bool | None

    duration: _Number
    model: str | None
    clients: _Count
    chats: _Count
    rate: _Number
    shape: Mapping[str, float] | Sequence[str] | None
    fixed_shape: bool | None
    sessions: bool | None
    secured: bool | None

    faults: Sequence[str] | None  # adapters add names of their own
    targets: Sequence[TargetName] | str | None
    fault_duration: Sequence[float] | _Number
    fault_ports: Sequence[str] | None
    schedule: _File
    lose_unsynced: bool | None
    unsynced_loss: Literal["all", "random"] | None
    file_system: Literal["posix", "ext4"] | None
    fail_fast: bool | None


class SimulationFlags(_CampaignFlags, total=False):
    """The flags of ``telegraft harness simulate``."""

    guided: bool | None
    no_guided: bool | None
    theme: str | None
