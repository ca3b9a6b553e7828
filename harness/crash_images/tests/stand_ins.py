"""A node and a disk whose images are scripted, for the real check, search, recovery and checker."""

import json
import math
from collections import Counter
from copy import copy
from dataclasses import dataclass
from types import SimpleNamespace

import trio

from telegraft.harness.checks.tests.support import check_of
from telegraft.harness.cluster.machine_load import LoadMonitor
from telegraft.harness.cluster.tracer.messages import (
    CallSeries,
    Place,
    StartFault,
    StartTrace,
    Take,
    Takes,
    TracerSettings,
    TracerStatus,
)
from telegraft.harness.crash_images.check import CrashImages
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.workloads.workload import Request

PATIENCE_S = 20

HISTORY = [(10, "invoke", 1), (20, "ok", 1), (30, "invoke", 2), (40, "ok", 2)]
"""The time, type and value of each record. All are updates of one key."""


@dataclass(frozen=True)
class Files:
    """What the node does on an image."""

    value: int | None = 2
    exits: float = 0  # at this many starts
    trouble: str = ""  # "unhealthy", "closed", "silent", "backlog", "locked", or the text of an error
    for_s: float = math.inf
    loads_s: float = 0  # before the trouble
    is_torn: bool = False  # each start loses what the last one has written
    reads_outside: bool = False
    recovered: Files | None = None  # what the first start leaves for the next
    repeated: Files | None = None  # what happens when the same image is tried again
    hits: tuple[Hit, ...] = ()  # the faults that a start can get, in the order of their calls
    rows: frozendict = frozendict()  # of further keys


GOOD = Files()
BROKEN = Files(exits=math.inf)


@dataclass(frozen=True)
class Hit:
    """What the node does in a start that gets this fault, and in the next ones."""

    fault: StartFault
    during: Files = BROKEN
    after: Files = GOOD
    misses: float = 0  # its call does not come in this many starts


def take(previous="write log", coming="fsync log", at_ns=50, outside=(), **images):
    return Take(Place(previous), at_ns, images, frozenset(outside), (previous,), (previous,), previous, coming, coming)


class Store(Table):
    """Serves as the system, its node and its traced disk. An image's number is its ``Files``."""

    patience_s = PATIENCE_S
    machine = step_log = restart_policy = None
    copied = empty = GOOD
    is_port_taken = is_up = crashed = False
    starts = 1
    reconnections = 0
    exit_code = 1
    limit = ""
    unsteady = 0
    time_scale = 1
    hit = None
    pids = ()
    move_on_after = staticmethod(trio.move_on_after)

    def __init__(self, folder, takes, model):
        super().__init__(model)
        self.directory = folder / "nodes/1"
        self.directory.mkdir(parents=True)
        (self.directory / "data").touch()
        self.log_path = folder / "log"
        self.settings = TracerSettings(self.directory, folder)
        self.status = TracerStatus()
        self.traced_disk = self
        self.failures = []
        self.takes = takes
        self.aimed = []  # the fault of each traced start
        self.restored = [takes[-1].images["kill"]]
        self.exits = 0

    # --- the disk ---

    def query(self):
        return self.status

    def end_workload(self): ...

    def list_takes(self):
        places = [*(one.place for one in self.takes), *(Place(f"busy {n}") for n in range(self.unsteady))]
        return Takes(self.takes, Counter(places), self.limit)

    def restore(self, request):
        files = self.copied if request.is_fresh else request.image
        self.restored.append(files.repeated if files.repeated and files in self.restored else files)
        self.rows = {}
        self.exits = 0

    def take_directory(self):
        if self.hit:
            self.restored.append(self.hit.after)
            self.exits = 0
        self.hit = None
        return self.restored[-1]

    # --- the tracer of the starts ---

    def for_starts(self):
        return self

    def watch_start(self, fault, lists_errors):
        self.aimed.append(fault)
        self.possible = {hit.fault.at_first_call: CallSeries(hit.fault.skip + 1) for hit in self.restored[-1].hits}
        hits = (hit for hit in self.restored[-1].hits if hit.fault == fault and self.aimed.count(fault) > hit.misses)
        self.hit = next(hits, None)

    def end_start(self):
        if not self.hit:
            return StartTrace(self.possible, (), "")
        return StartTrace(self.possible, (), self.hit.fault.kind)

    def close(self): ...

    # --- the node ---

    def for_recoveries(self, log_path):
        self.starts = 0
        return self

    async def start(self):
        if self.is_up:
            return
        if not self.starts:
            assert not any(self.directory.iterdir()), "the database exists"
            (self.directory / "created").touch()
        assert any(self.directory.iterdir()), "there is no database"
        self.files = self.restored[-1] if (self.directory / "data").exists() else self.empty
        if self.rows and self.files.recovered:
            self.files = self.files.recovered
        if self.hit:
            self.files = self.hit.during
        self.starts += 1
        self.started_s = trio.current_time()
        self.crashed = self.exits < self.files.exits
        self.exits += self.crashed
        self.is_up = not self.crashed
        self.rows = ({} if self.files.is_torn else self.rows or {}) | {"k": self.files.value}
        self.rows |= self.files.rows
        if self.files.reads_outside:
            self.status.outside_data.add("/elsewhere/log")

    async def kill(self, cuts_power=False):
        self.is_up = False

    crash = kill

    def note_crash(self): ...

    def log_tail(self, lines):
        return "fatal: damaged"

    # --- the system ---

    @property
    def trouble(self):
        age_s = trio.current_time() - self.started_s - self.files.loads_s
        return "LOADING" if age_s < 0 else self.files.trouble * (age_s < self.files.for_s)

    async def is_healthy(self, sites):
        await trio.sleep(0.2)
        return self.is_up and self.trouble != "unhealthy"

    async def reconnect(self, site):
        self.reconnections += 1

    async def connect(self, site):
        if self.trouble == "closed":
            raise OSError("closed")
        return 1

    async def ask(self, connection, f, key, value):
        if self.model == "eventual-set":
            members = [1] if self.trouble == "backlog" else [1, 2][: self.files.value]
            return None if f == "add" else members
        if self.trouble == "silent":
            await trio.sleep_forever()
        if self.trouble and (self.trouble != "locked" or f == "write"):
            raise OSError(self.trouble)
        return await super().ask(connection, f, key, value)


def prepared(folder, takes, *, real=GOOD, model="register", faults=("crash-images",), **traits):
    """Return the check of a run that has taken these images, and whose last kill has left ``real``."""
    takes = [*takes, take("the end of the run", "", 60, kill=real)._replace(recent=("fsync log",))]
    has_power = any(len(one.images) > 1 for one in takes)
    for one in takes * has_power:
        one.images.update(dict.fromkeys(("ext4", "ext4-later", "reordered", "posix"), one.images["kill"]) | one.images)
    store = Store(folder, takes, model)
    vars(store).update(traits)

    original = copy(store)
    original.for_recoveries = store.for_recoveries
    sites = {1: SimpleNamespace(node=1, directory=store.directory)}
    cluster = SimpleNamespace(nodes={1: original}, sites=sites, has_taken_port=lambda node: store.is_port_taken)
    cluster.traced_disks = {1: original.traced_disk}
    check = check_of(CrashImages, cluster, store, nodes=1, faults=faults, lose_unsynced=has_power)
    return after_workload(check, folder)


def after_workload(check, folder):
    """Give the check's run the calls of ``HISTORY``, and return the check."""
    system = check.system
    set_course(check.run, workload=system.workload(), has_read_everything=True, is_complete=True)
    check.run.time_scale = system.time_scale
    check.run.machine = LoadMonitor(tuple)
    check.run.folder = SimpleNamespace(path=folder, history=folder / "history.jsonl")
    check.run.recorder.started_ns = 0

    f = {"register": "write", "unordered-queue": "enqueue"}.get(system.model, "add")
    with check.run.folder.history.open("w") as file:
        for index, (at_ns, kind, written) in enumerate(HISTORY):
            request = Request(f, "k", written).recorded
            value = request if kind == "invoke" else {"request": request, "reply": None, "node": 1}
            record = {"index": index, "time": at_ns, "process": 0, "type": kind, "f": f, "value": value}
            print(json.dumps(record), file=file)
    check.run.resources.close()
    return check
