"""Compares what the members print for a file's ``digest``, and says what a difference shows.

One sample in which all agree suffices, since a system may never rest for long. A member makes *progress* if it prints
something that it has not printed before in the same wait. Members that differ without any progress have diverged.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from enum import Enum, auto
from itertools import takewhile
from typing import NamedTuple, TypeAlias

import trio

from linearizability.shared_output.formatting import shortened
from telegraft.harness.checks.commands.check_command import PAUSE_S
from telegraft.harness.cluster.topology import list_nodes
from telegraft.harness.systems.service.commands import QUOTED_CHARS, SHOWN_LINES, Call, Output
from telegraft.harness.workloads.adapter_error import AdapterError

FIRST_PAUSE_S = 0.05
"""A member is mostly behind for only a moment. The pause doubles up to ``PAUSE_S``."""

PROGRESS_PATIENCES = 2
"""A wait ends undecided if a member still makes progress after this many times its patience."""

SAME_BEGINNING = "... (the same on all members)"


@dataclass
class DigestCall(Call):
    @property
    def failure(self) -> str:
        """Why it has given no digest, in words that continue "it", or "".

        A pipeline exits with 0 if only its last program does, and ``sha256sum`` prints a hash of no input too.
        """
        if self.status != 0:
            return self.describe_failure()
        if self.stderr.has_own_text:
            return f"wrote to stderr: {self.stderr.ending()}"
        return "" if self.stdout else "printed nothing"


class Sample(NamedTuple):
    """One call for each member, all begun at once."""

    calls: dict[int, DigestCall]

    @property
    def failure(self) -> str:
        """A sentence on the first call that has given no digest, or ""."""
        failures = (f"on node {node}, it {call.failure}" for node, call in self.calls.items() if call.failure)
        return next(failures, "")

    @property
    def digests(self) -> set[tuple[int, int]]:
        """Each member that has answered, with the checksum of its output."""
        return {(node, call.stdout.checksum) for node, call in self.calls.items() if not call.failure}

    @property
    def camps(self) -> list[list[int]]:
        """The members that agree with each other, the most numerous first."""
        by_checksum: defaultdict[int, list[int]] = defaultdict(list)
        for node, checksum in sorted(self.digests):
            by_checksum[checksum].append(node)
        return sorted(by_checksum.values(), key=len, reverse=True)

    @property
    def outlier(self) -> int | None:
        """The only member that differs from several others, if there is one."""
        majority, *others = self.camps
        dissenters = [node for camp in others for node in camp]
        return dissenters[0] if len(dissenters) == 1 and len(majority) > 1 else None

    @property
    def outputs(self) -> dict[int, list[str]]:
        """The lines that a report shows. Long outputs begin at their first difference."""
        streams = {node: call.stdout for node, call in self.calls.items()}
        is_long = any(stream.line_count > SHOWN_LINES for stream in streams.values())
        if not (is_long and self._shared_bytes):
            return {node: stream.first_lines() for node, stream in streams.items()}
        return {node: [SAME_BEGINNING, *self._own_lines(node)[:SHOWN_LINES]] for node in streams}

    @property
    def difference(self) -> str:
        """One line that quotes each distinct output from the first line that differs."""
        parts = []
        for camp in self.camps:
            quotation = shortened("; ".join(self._own_lines(camp[0])), QUOTED_CHARS)
            verb = "prints" if len(camp) == 1 else "print"
            parts.append(f"{list_nodes(camp, {})} {verb} {f'`{quotation}`' if quotation else 'no further line'}")
        return ", but ".join([parts[0], ", and ".join(parts[1:])])

    @property
    def _shared_bytes(self) -> int:
        """The length of the whole lines with which all outputs begin. It is 0 if all that was kept of them is equal."""
        heads = [call.stdout.head for call in self.calls.values()]
        rows = zip(*(head.splitlines(keepends=True) for head in heads), strict=False)
        shared = takewhile(lambda lines: len(set(lines)) == 1, rows)
        return sum(len(lines[0]) for lines in shared) if len(set(heads)) > 1 else 0

    def _own_lines(self, node: int) -> list[str]:
        rest = Output()
        rest.add(self.calls[node].stdout.head[self._shared_bytes :])
        return rest.first_lines()


class End(Enum):
    EQUAL = auto()
    DIFFERENT = auto()
    FAILING = auto()
    CHANGING = auto()


class Comparison(NamedTuple):
    """How a wait has ended, and its last sample."""

    end: End
    sample: Sample

    @property
    def doubt(self) -> str:
        """Why it proves nothing, or ""."""
        if self.end is End.FAILING:
            return self.sample.failure
        if self.end is End.CHANGING:
            return f"the outputs kept changing, and were never equal; at last {self.sample.difference}"
        return ""


Ask: TypeAlias = Callable[[DigestCall, int], Awaitable[None]]
"""Runs the command for a member, and limits its time."""


async def compare(ask: Ask, members: Collection[int], *, quiet_s: float, patience_s: float) -> Comparison:
    """Sample until the members agree, or have differed without progress for ``quiet_s``.

    The command may fail for ``patience_s``. The time after a failure counts anew, since progress may have gone unseen.
    """
    seen: set[tuple[int, int]] = set()
    began_s = answered_s = trio.current_time()
    quiet_since_s: float | None = None
    pause_s = FIRST_PAUSE_S
    while True:
        called_s = trio.current_time()
        sample = await _sample(ask, members)
        now_s = trio.current_time()

        if sample.failure:
            quiet_since_s = None
            if now_s - answered_s >= patience_s or now_s - began_s >= PROGRESS_PATIENCES * patience_s:
                return Comparison(End.FAILING, sample)
        elif len(sample.camps) == 1:
            return Comparison(End.EQUAL, sample)
        else:
            answered_s = now_s
            has_progress = not sample.digests <= seen
            if has_progress and seen and called_s - began_s >= PROGRESS_PATIENCES * patience_s:
                return Comparison(End.CHANGING, sample)
            if has_progress or quiet_since_s is None:
                quiet_since_s = now_s
            if called_s - quiet_since_s >= quiet_s:
                return Comparison(End.DIFFERENT, sample)
            seen |= sample.digests

        await trio.sleep(pause_s)
        pause_s = min(2 * pause_s, PAUSE_S)


async def _sample(ask: Ask, members: Collection[int]) -> Sample:
    calls = {node: DigestCall() for node in sorted(members)}
    mistakes: list[AdapterError] = []  # in an exception group, their messages would be lost

    async def ask_one(node: int) -> None:
        try:
            await ask(calls[node], node)
        except AdapterError as mistake:
            mistakes.append(mistake)

    async with trio.open_nursery() as nursery:
        for node in calls:
            nursery.start_soon(ask_one, node)
    if mistakes:
        raise mistakes[0]
    return Sample(calls)
