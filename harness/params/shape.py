"""Defines the shape of a workload, and the keys that clients share according to it."""

import random
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

from pydantic import BaseModel, ConfigDict, Field, ValidationError

ShapeRanges: TypeAlias = Mapping[str, Sequence[float]]
"""The values of which a seed draws one, by the field of ``Shape``. A repeated value is drawn more often."""

BURST_INTERVAL_S = 1.5
BURST_S = 0.15


class Shape(BaseModel):
    """How clients use the system. A field that is None was neither given nor drawn, and is left to the workload."""

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)

    keys: int | None = Field(default=None, ge=1, le=1000)  # the number of keys in use at a time
    skew: float | None = Field(default=None, ge=0, le=10)  # the exponent of the keys' Zipf distribution
    key_updates: int | None = Field(default=None, ge=1)  # after this many, a new key takes a key's place
    read_percent: int | None = Field(default=None, ge=0, le=99)  # the share of reads
    max_steps: int | None = Field(default=None, ge=1, le=100)  # the length of the longest transaction
    value_bytes: int | None = Field(default=None, ge=0)  # see ``System.pad``
    burst: int | None = Field(default=None, ge=1, le=100)  # the factor by which the rate rises in a burst
    round_trip_ms: int | None = Field(default=None, ge=0, le=10_000)  # between the chat's nodes, for the whole run
    bandwidth_mbit: int | None = Field(default=None, ge=0)  # the Mbit/s between the chat's nodes; 0 is unlimited

    @property
    def parts(self) -> dict[str, float]:
        """The fields that are set, by their names in ``--shape``."""
        return {part_name(name): value for name, value in self if value is not None}

    def rate_factor(self, time_s: float) -> int:
        """Return the factor for the rate at this time. It depends only on the clock, so all clients burst together."""
        return self.burst if self.burst and time_s % BURST_INTERVAL_S < BURST_S else 1

    @property
    def mean_rate_factor(self) -> float:
        return 1 + ((self.burst or 1) - 1) * BURST_S / BURST_INTERVAL_S


def part_name(field: str) -> str:
    return field.replace("_", "-")


def describe_invalid_part(invalid: ValidationError) -> str:
    error = invalid.errors()[0]
    return f"invalid {part_name(str(error['loc'][0]))}={error['input']}: {error['msg'].lower()}"


def format_parts(parts: Mapping[str, float], separator: str = " ") -> str:
    """Format the parts of a shape as ``keys=4 skew=0.5``."""
    return separator.join(f"{name}={value}".removesuffix(".0") for name, value in parts.items())


class KeyPool:
    """The keys of all clients of a run. Each slot holds one key at a time, which is named ``GENERATION-SLOT``."""

    def __init__(self, shape: Shape | None = None, first_generation: int = 0) -> None:
        self.shape = shape or Shape()
        self.first_generation = first_generation
        self.seen: dict[Any, Any] = {}
        """Like ``Client.seen``, but shared."""
        self._updates: Counter[int] = Counter()  # by slot

    def choose(self, rng: random.Random, slots: int, generation: int, key_updates: int = 0) -> str:
        """Return a random key in use. The arguments apply unless the shape determines them."""
        shape = self.shape
        slots = shape.keys or slots
        if shape.skew:
            [slot] = rng.choices(range(slots), [rank**-shape.skew for rank in range(1, slots + 1)])
        else:
            slot = rng.randrange(slots)

        if lifetime := shape.key_updates or key_updates:
            generation = self._updates[slot] // lifetime
        return self._key(generation, slot)

    def first_keys(self, slots: int) -> list[str]:
        """Return the keys that ``choose`` begins with."""
        return [self._key(0, slot) for slot in range(self.shape.keys or slots)]

    def _key(self, generation: int, slot: int) -> str:
        return f"{self.first_generation + generation}-{slot}"

    def count_update(self, key: str, key_updates: int = 0) -> int:
        """Age a key that ``choose`` returned. Every attempt counts, which bounds its updates of unknown outcome.

        Return the number of its earlier updates, or 0 if keys do not age.
        """
        lifetime = self.shape.key_updates or key_updates
        if not lifetime:
            return 0

        slot = int(key.rpartition("-")[2])
        earlier = self._updates[slot] % lifetime
        self._updates[slot] += 1
        return earlier
