"""Kills a node, flips a bit in one of its files or truncates one, and restarts it.

Damage may be permanent, so a whole run confines it to a minority of the nodes, or of each tier. A damaged node may
refuse to start or exit later (``may_exit``); it must not serve wrong data.

The seed selects the file and the byte, and long runs of zeros are skipped. Replays and shrunk schedules make the same
draws, which hit the same byte if the files are the same.
"""

import math
import os
import random
import re
import stat
from abc import abstractmethod
from collections.abc import Iterable, Iterator
from pathlib import Path

import trio

from telegraft.harness.cluster.fault_interface import DamageableNode
from telegraft.harness.faults.family import (
    Draw,
    FaultMissed,
    FaultPlan,
    NodeFamily,
    Target,
    describe_kill,
    format_nodes,
    within_minority,
)

BLOCK_BYTES = 2**20

UNUSED_SPACE = re.compile(bytes(32) + b"+")
"""Preallocated space, or the free part of a page. Shorter runs of zeros are probably fields of a record."""


class DamageFamily(NodeFamily):
    """Base class of faults that change a killed node's files. They and the actions share one minority of the nodes."""

    kills = True
    min_nodes = 3
    exclusive = True

    @abstractmethod
    async def damage(self, plan: FaultPlan, node: DamageableNode) -> str:
        """Change the files of a node that is down, and describe the change. Return "" if it has no data."""

    def choose(self, plan: FaultPlan, target: Target) -> tuple[int, ...]:
        return within_minority(super().choose(plan, target), plan, target)

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        if not hit:
            raise FaultMissed(f"a cluster of fewer than {self.min_nodes} nodes has no minority")
        done = []
        for number in hit:
            node = target.cluster.nodes[number]
            await node.kill()
            try:
                damage = await self.damage(plan, node)
            except OSError as error:
                raise FaultMissed(f"a file of {node.label} could not be changed: {error}") from error
            if damage:
                node.may_exit = True
                done.append(f"{node.label}: {damage}")
        if not done:
            raise FaultMissed("no file in the node's folder has any data, or `data_files` matches none")

        # The nodes run for the rest of the fault. Otherwise they would barely rejoin before the next damage, and might
        # fall so far behind that a snapshot replaces the damaged files. A plan without a seed keeps them down.
        if plan.seed is not None:
            with trio.CancelScope(shield=True):  # the start of a node has a time limit of its own
                await target.cluster.start(number for number in hit if target.cluster.nodes[number].may_exit)
        return "; ".join(done)

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        await target.cluster.start(hit)


class CorruptFile(DamageFamily):
    name = "corrupt-file"
    variants = ("bit-flip", "truncate")

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        size = super().draw(rng, nodes)
        return Draw(rng.choice(self.variants), size.aim, size.count)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        damage = "bit flip in" if plan.kind == "bit-flip" else "truncation of"
        return f"{describe_kill(target)} and {damage} a file of {format_nodes(hit, target) if hit else 'no node'}"

    async def damage(self, plan: FaultPlan, node: DamageableNode) -> str:
        return await trio.to_thread.run_sync(damage_one, node.data_files(), plan.kind, plan.rng())


def damage_one(paths: Iterable[Path], kind: str, rng: random.Random) -> str:
    """Damage one of the files that hold data, and describe the damage. Return "" if there is no such file."""
    used = {path: size for path in sorted(paths) if is_own_file(path) and (size := sum(map(len, _data_spans(path))))}
    if not used:
        return ""
    # Large files hold most of the data, but small ones, such as a vote, must get a turn too.
    (path,) = rng.choices(list(used), [math.sqrt(size) for size in used.values()])
    spans = [span for span in _data_spans(path) if span]
    offset = _nth_offset(spans, rng.randrange(used[path]))
    bit = rng.randrange(8)
    if kind == "truncate":
        os.truncate(path, offset)
        return f"{path.name} truncated to {offset} of {spans[-1].stop} used bytes"
    with path.open("r+b") as file:
        flipped = os.pread(file.fileno(), 1, offset)[0] ^ 1 << bit
        os.pwrite(file.fileno(), bytes([flipped]), offset)
    return f"bit {bit} of byte {offset} of {path.name} flipped"


def is_own_file(path: Path) -> bool:
    """Return whether this is a regular file with one name. A link may lead to a file that is not the node's own."""
    status = path.lstat()
    return stat.S_ISREG(status.st_mode) and status.st_nlink == 1


def _data_spans(path: Path) -> Iterator[range]:
    """Yield the file's offsets without long or trailing runs of zeros, since damage to unused space tests little."""
    with path.open("rb") as file:
        for block_start in range(0, path.stat().st_size, BLOCK_BYTES):
            block = file.read(BLOCK_BYTES).rstrip(b"\0")
            start = block_start
            for unused in UNUSED_SPACE.finditer(block):
                yield range(start, block_start + unused.start())
                start = block_start + unused.end()
            yield range(start, block_start + len(block))


def _nth_offset(spans: Iterable[range], position: int) -> int:
    for span in spans:
        if position < len(span):
            return span[position]
        position -= len(span)
    raise IndexError(position)
