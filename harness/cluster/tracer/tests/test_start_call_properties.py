"""Random starts under the tracer. Each call carries the error that it can get, and the listing must agree with that."""

import ctypes
import mmap
import os
from collections import Counter, defaultdict
from errno import EIO, EMFILE, ENOMEM, ENOSPC
from random import Random
from typing import NamedTuple

import pytest

from telegraft.harness.cluster.tracer import start_calls
from telegraft.harness.cluster.tracer.messages import KILL, EndStart, StartFault, WatchStart
from telegraft.harness.cluster.tracer.tests.in_process_node import HERE, LIBC, InProcessNode

INSIDE = ("node", "node/left", "node/right")
OUTSIDE = ("node.old", "other/node")
FILES = ("log", "index", "wal.1", "wal.2", "wal.10")

AT_EMPTY_PATH = 0x1000


class Step(NamedTuple):
    """One call of a start. ``$`` in its arguments stands for a directory and a path, and ``@`` for a descriptor."""

    call: str
    arguments: tuple
    error: int
    changes: bool = False
    only_looks_up: bool = False
    name: str = ""  # unless it uses one of the files; only ``old`` exists before the call
    note: str = ""


BUFFER = bytes(512)

STEPS = [
    Step("openat", ("$", os.O_RDONLY), EMFILE),
    Step("openat", ("$", os.O_RDWR | os.O_CREAT, 0o644), EMFILE),
    Step("openat", ("$", os.O_WRONLY | os.O_TRUNC), EMFILE, changes=True, note=" (O_TRUNC)"),
    Step("openat", ("$", os.O_RDONLY), EMFILE, name="new"),
    Step("openat", ("$", os.O_WRONLY | os.O_CREAT, 0o644), ENOSPC, changes=True, name="new"),
    Step("newfstatat", ("$", BUFFER, 0), EIO, only_looks_up=True),
    Step("statx", ("$", 0, 0, BUFFER), EIO, only_looks_up=True, name="missing"),
    Step("faccessat", ("$", os.R_OK), EIO, only_looks_up=True),
    Step("newfstatat", ("@", b"", BUFFER, AT_EMPTY_PATH), 0),
    Step("read", ("@", BUFFER, 1), EIO),
    Step("pread64", ("@", BUFFER, 1, 0), EIO),
    Step("readv", ("@", BUFFER, 1), EIO),
    Step("preadv", ("@", BUFFER, 1, 0, 0), EIO),
    Step("mmap", (0, 1, mmap.PROT_READ, mmap.MAP_PRIVATE, "@", 0), ENOMEM),
    Step("write", ("@", b"x", 1), ENOSPC, changes=True),
    Step("pwrite64", ("@", b"x", 1, 0), ENOSPC, changes=True),
    Step("fallocate", ("@", 0, 0, 1), ENOSPC, changes=True),
    Step("ftruncate", ("@", 1), EIO, changes=True),
    Step("fsync", ("@",), EIO, changes=True),
    Step("fdatasync", ("@",), EIO, changes=True),
    Step("mkdirat", ("$", 0o755), ENOSPC, changes=True, name="new"),
    Step("mkdirat", ("$", 0o755), EIO, changes=True, only_looks_up=True),
    Step("symlinkat", (b"log", "$"), ENOSPC, changes=True, name="new"),
    Step("unlinkat", ("$", 0), EIO, changes=True, name="old"),
    Step("unlinkat", ("$", 0), EIO, changes=True, only_looks_up=True, name="missing"),
]


class Drawn(NamedTuple):
    step: Step
    path: str  # below the test's folder
    is_absolute: bool
    thread: int

    @property
    def text(self):
        return f"{self.step.call} {self.path.removeprefix('node/')}{self.step.note}"

    @property
    def faults(self):
        """Serial numbers are no part of a kind."""
        if os.path.dirname(self.path) not in INSIDE:
            return []
        kind = self.text.replace(".10", ".#").replace(".1", ".#").replace(".2", ".#")
        faults = [StartFault(kind, KILL)] if self.step.changes else []
        return faults + ([StartFault(kind, self.step.error, self.step.only_looks_up)] if self.step.error else [])


def drawn_start(random, steps, threads):
    """Use few files, so that each call comes several times, and in several folders."""
    names = random.sample(FILES, 3)
    calls = []
    for step in random.choices(steps, k=40):
        path = f"{random.choice((*INSIDE, 'node', *OUTSIDE))}/{step.name or random.choice(names)}"
        calls += [Drawn(step, path, random.random() < 0.5, random.choice(threads))] * random.choice((1, 1, 2))
    return calls


def make(node, folder, drawn):
    """Make a call, and return its result. Then put the names back, which the tracer does not see."""
    path = folder / drawn.path
    parent = os.open(path.parent, os.O_RDONLY)
    file = os.open(path.parent / FILES[0] if drawn.step.name else path, os.O_RDWR)
    meanings = {"$": (HERE, bytes(path)) if drawn.is_absolute else (parent, path.name.encode()), "@": (file,)}
    node.thread = drawn.thread
    result = node.call(drawn.step.call, *(part for one in drawn.step.arguments for part in meanings.get(one, [one])))

    os.close(parent)
    os.close(file)
    if result is not None and result >= 0:
        if drawn.step.call == "openat":
            os.close(result)
        if drawn.step.call == "mmap":
            LIBC.munmap(ctypes.c_void_p(result), ctypes.c_size_t(1))
        if drawn.step.name == "new":
            path.rmdir() if drawn.step.call == "mkdirat" else path.unlink()
        if drawn.step.name == "old":
            path.touch()
    return result


def start(node, folder, calls, fault=None, *, lists_errors=True):
    """Return the trace, and the position and error of each call that was disturbed."""
    node.rules = start_calls.rules(fault, lists_errors=lists_errors)
    node.ask(WatchStart(fault))
    disturbed = []
    for position, drawn in enumerate(calls):
        if make(node, folder, drawn) is None:
            disturbed.append((position, KILL))
            break
        if node.stops.error:
            disturbed.append((position, node.stops.error))
    return node.ask(EndStart()).start, disturbed


@pytest.mark.long
@pytest.mark.parametrize("part", range(5))
def test_a_start_lists_every_call_inside_and_a_fault_hits_only_the_chosen_one(part, tmp_path):
    random = Random(part)
    folder = tmp_path.resolve()
    for name in (*INSIDE, *OUTSIDE):
        (folder / name).mkdir(parents=True)
        for file in (*FILES, "old"):
            (folder / name / file).write_text("data")

    with InProcessNode(folder / "node", threads=5, disturbs_starts=True, loses_unsynced=False) as node:
        calls = drawn_start(random, STEPS[5 * part : 5 * part + 5], node.threads)
        positions = defaultdict(list)
        for position, drawn in enumerate(calls):
            for fault in drawn.faults:
                positions[fault].append(position)

        trace, disturbed = start(node, folder, calls)
        assert (disturbed, trace.hit) == ([], "")
        assert [(fault, series.length) for fault, series in trace.possible.items()] == [
            (fault, len(found)) for fault, found in positions.items()
        ]
        for fault, found in positions.items():
            texts = [calls[position].text for position in found]
            last_file = trace.possible[fault].last_file
            assert set(texts[last_file:]) == {texts[-1]}
            assert last_file == 0 or texts[last_file - 1] != texts[-1]

        trace, _ = start(node, folder, calls, lists_errors=False)
        kills = {fault: series.length for fault, series in trace.possible.items() if fault.error == KILL}
        assert kills == {fault: len(found) for fault, found in positions.items() if fault.error == KILL}

        errors = Counter(fault.kind for fault in positions if fault.error != KILL)
        with_several_errors = [fault for fault in positions if errors[fault.kind] > 1]
        for fault in [*with_several_errors, *random.sample(list(positions), 8)]:
            skip = random.randrange(len(positions[fault]) + (fault not in with_several_errors))  # which may miss
            trace, disturbed = start(node, folder, calls, fault._replace(skip=skip))
            hit = positions[fault][skip : skip + 1]
            assert disturbed == [(position, fault.error) for position in hit]
            assert trace.hit == "".join(calls[position].text for position in hit)
