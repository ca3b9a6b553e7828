"""Parameters of ``telegraft harness day``, the scripted test of operator tasks under load."""

import shlex
from pathlib import Path
from typing import Any, ClassVar

from pydantic import Field, model_validator

from telegraft.harness.chat.params import ChatParams

NAME = "day"

FILL_BYTES = 240_000_000
"""Text written before the last snapshot transfer, at scale 1. The snapshot exceeds 200 MB even if it lags by 2,000
messages of 16 kB."""

PAUSE_S = 5.0
"""How long each cluster state is held for clients to observe, at scale 1."""

RATE_PER_CLIENT = 8.0
"""Actions per second, at scale 1 or more."""

MIN_LOAD = 0.25
"""The least share of the full load. A short day consists mostly of the starts of nodes, which the load delays."""

SNAPSHOT_ENTRIES = 2_000
MIN_SNAPSHOT_ENTRIES = 200
"""Even the shortest day fills the chats with more messages, so that its last new node needs a snapshot of them."""

MIN_SCALE = 0.02
MAX_SCALE = 20.0


def load_at(duration_scale: float) -> float:
    """Return the share of the full load that a day of this scale has."""
    return min(max(duration_scale, MIN_LOAD), 1.0)


class DayParams(ChatParams):
    """Run parameters for the scripted day. ``duration_scale`` scales the pauses and the amount of data, and a short
    day has a lighter load."""

    kind: ClassVar[str] = "day"

    name: str = NAME
    nodes: int = Field(default=3, ge=3, le=3)  # the initial and final size
    clients: int = Field(default=6, ge=1, le=16)
    chats: int = Field(default=4, ge=1, le=64)
    rate_per_client: float = Field(default=RATE_PER_CLIENT, gt=0, le=100)
    faults: tuple[()] = ()  # faults are scripted, not random
    check_deadline_s: float = 300.0
    duration_scale: float = Field(default=1.0, ge=MIN_SCALE, le=MAX_SCALE)

    @model_validator(mode="before")
    @classmethod
    def _scale_default_rate(cls, values: Any) -> Any:
        if isinstance(values, dict) and isinstance(scale := values.get("duration_scale"), float | int):
            return {"rate_per_client": RATE_PER_CLIENT * load_at(scale)} | values
        return values

    @property
    def planned_s(self) -> None:
        """Always None: this run has no planned duration, because it ends when its script does."""

    @property
    def pause_s(self) -> float:
        return PAUSE_S * self.duration_scale

    @property
    def fill_bytes(self) -> int:
        return int(FILL_BYTES * self.duration_scale)

    @property
    def snapshot_entries(self) -> int:
        return min(max(int(SNAPSHOT_ENTRIES * self.duration_scale), MIN_SNAPSHOT_ENTRIES), SNAPSHOT_ENTRIES)

    def replay_command(self, out: Path) -> str:
        """Return the shell command that repeats this run."""
        parts = ["telegraft", "harness", "day", "--seed", str(self.seed)]
        if self.duration_scale != 1:
            parts += ["--duration-scale", f"{self.duration_scale:g}"]
        return shlex.join([*parts, *self._out_option(out)])
