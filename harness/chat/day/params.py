"""Parameters of ``telegraft harness day``, the scripted test of operator tasks under load."""

import shlex
from pathlib import Path
from typing import ClassVar

from pydantic import Field

from telegraft.harness.chat.params import ChatParams

NAME = "day"

FILL_BYTES = 240_000_000
"""Text written before the last snapshot transfer, at scale 1. The snapshot exceeds 200 MB even if it lags by 2,000
messages of 16 kB."""

PAUSE_S = 5.0
"""How long each cluster state is held for clients to observe, at scale 1."""

MIN_SCALE = 0.02
MAX_SCALE = 20.0


class DayParams(ChatParams):
    """Run parameters for the scripted day. ``duration_scale`` scales only the pauses and the amount of data."""

    kind: ClassVar[str] = "day"

    name: str = NAME
    nodes: int = Field(default=3, ge=3, le=3)  # the initial and final size
    clients: int = Field(default=6, ge=1, le=16)
    chats: int = Field(default=4, ge=1, le=64)
    rate_per_client: float = Field(default=8.0, gt=0, le=100)
    faults: tuple[()] = ()  # faults are scripted, not random
    check_deadline_s: float = 300.0
    duration_scale: float = Field(default=1.0, ge=MIN_SCALE, le=MAX_SCALE)

    @property
    def planned_s(self) -> None:
        """Always None: this run has no planned duration, because it ends when its script does."""

    @property
    def pause_s(self) -> float:
        return PAUSE_S * self.duration_scale

    @property
    def fill_bytes(self) -> int:
        return int(FILL_BYTES * self.duration_scale)

    def replay_command(self, out: Path) -> str:
        """Return the shell command that repeats this run."""
        parts = ["telegraft", "harness", "day", "--seed", str(self.seed)]
        if self.duration_scale != 1:
            parts += ["--duration-scale", f"{self.duration_scale:g}"]
        return shlex.join([*parts, *self._out_option(out)])
