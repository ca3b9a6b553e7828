"""Compares what the members print for a file's ``digest``, and says what a difference shows.

One sample in which all agree suffices, since a system may never rest for long. A member makes *progress* if it prints
something that it has not printed before in the same wait. Only a difference without any progress is a violation.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from hashlib import sha256
from itertools import chain
from pathlib import Path
from typing import NamedTuple, TypeAlias

import trio

from telegraft.harness.checks.commands.check_command import PAUSE_S
from telegraft.harness.checks.commands.differences import Difference, differences
from telegraft.harness.cluster.topology import list_nodes
from telegraft.harness.saved_runs.run_folder import saving_evidence
from telegraft.harness.systems.service.commands import SHOWN_LINES, Call, Output
from telegraft.harness.workloads.adapter_error import AdapterError

FIRST_PAUSE_S = 0.05

LEAST_IDLE_S = 10.0
"""Several measurements of their CPU time must show that the members are idle."""
"""A member is mostly behind for only a moment. The pause doubles up to ``PAUSE_S``."""

PROGRESS_PATIENCES = 2
"""A wait ends undecided if a member still makes progress after this many times its patience."""

SAVED_BYTES = 64 * 2**20
"""How much of an output is kept for quoting and saving. All of it is compared. The manual states it."""

BEYOND_SAVED = f"outputs that differ only after their first {SAVED_BYTES // 2**20} MiB"


class WholeOutput(Output):
    """Also has the bytes themselves, and a hash of all of them in their order."""

    def __init__(self) -> None:
        super().__init__()
        self.content = bytearray()
        self.hash = sha256()

    def add(self, chunk: bytes) -> None:
        super().add(chunk)
        self.content += chunk[: SAVED_BYTES - len(self.content)]
        self.hash.update(chunk)


@dataclass
class DigestCall(Call):
    stdout: WholeOutput = field(default_factory=WholeOutput)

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
    def digests(self) -> set[tuple[int, bytes]]:
        """Each member that has answered, with the hash of its output."""
        return {(node, call.stdout.hash.digest()) for node, call in self.calls.items() if not call.failure}

    @property
    def camps(self) -> list[list[int]]:
        """The members that agree with each other, the most numerous first."""
        by_hash: defaultdict[bytes, list[int]] = defaultdict(list)
        for node, digest in sorted(self.digests):
            by_hash[digest].append(node)
        return sorted(by_hash.values(), key=len, reverse=True)

    @property
    def outlier(self) -> int | None:
        """The only member that differs from several others, if there is one."""
        majority, *others = self.camps
        dissenters = [node for camp in others for node in camp]
        return dissenters[0] if len(dissenters) == 1 and len(majority) > 1 else None

    @property
    def outputs(self) -> dict[int, list[str]]:
        """The lines that a report shows: those of short outputs that look different, or else the places that differ."""
        lines = {node: call.stdout.first_lines() for node, call in self.calls.items()}
        is_short = all(call.stdout.line_count <= SHOWN_LINES for call in self.calls.values())
        looks = {tuple(" ".join(lines[camp[0]]).split()) for camp in self.camps}
        if is_short and len(looks) == len(self.camps):
            return lines

        places: defaultdict[int, list[str]] = defaultdict(list)
        for line, quotations in self._differences():
            for node, quotation in quotations.items():
                places[node].append(f"line {line:,}: {quotation or '(the output has ended)'}")
        return lines | places

    @property
    def difference(self) -> str:
        """One line that quotes each distinct output around the place where it differs."""
        sentences = list(map(_describe, self._differences()))
        alike: defaultdict[bytes, list[list[int]]] = defaultdict(list)
        for camp in self.camps:
            alike[bytes(self.calls[camp[0]].stdout.content)].append(camp)
        for camps in alike.values():
            if len(camps) > 1:
                sentences.append(f"{list_nodes(sorted(chain(*camps)), {})} print {BEYOND_SAVED}")
        return "; ".join(sentences)

    def save(self, folder: Path) -> None:
        """Write the output of each member to a file of its own."""
        for node, call in self.calls.items():
            path = folder / f"{node}.digest.txt"
            with saving_evidence(path):
                path.write_bytes(call.stdout.content)

    def _differences(self) -> Iterator[Difference]:
        return differences({node: bytes(self.calls[node].stdout.content) for node in chain(*self.camps)})


def _describe(difference: Difference) -> str:
    nodes_of: defaultdict[str, list[int]] = defaultdict(list)
    for node, quotation in difference.quotations.items():
        nodes_of[quotation].append(node)

    parts = []
    for quotation, nodes in nodes_of.items():
        verb = "prints" if len(nodes) == 1 else "print"
        parts.append(f"{list_nodes(sorted(nodes), {})} {verb} {f'`{quotation}`' if quotation else 'nothing more'}")
    place = f" in line {difference.line:,}" if difference.line > 1 else ""
    return f"{parts[0]}{place}, but {', and '.join(parts[1:])}"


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


async def compare(
    ask: Ask,
    members: Collection[int],
    *,
    quiet_s: float,
    patience_s: float,
    slowdown: float = 1.0,
    is_any_busy: Callable[[], bool] = lambda: True,
) -> Comparison:
    """Sample until the members agree, or have differed without progress for ``quiet_s``.

    The command may fail for ``patience_s``. The time after a failure counts anew, since progress may have gone unseen.
    Both times grow by the machine's ``slowdown``. But that cannot delay members which want no CPU time.
    """
    patience_s *= slowdown
    seen: set[tuple[int, bytes]] = set()
    began_s = answered_s = busy_s = trio.current_time()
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
            if slowdown > 1 and is_any_busy():
                busy_s = now_s
            is_idle = called_s - max(quiet_since_s, busy_s) >= max(quiet_s, LEAST_IDLE_S)
            if is_idle or called_s - quiet_since_s >= quiet_s * slowdown:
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
