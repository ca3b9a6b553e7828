"""Members and disks whose images are scripted, for the real check, search, recovery and checker."""

import math
from collections import Counter
from dataclasses import dataclass
from itertools import product
from string import ascii_lowercase

import trio

from telegraft.harness.checks.tests.support import check_of
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.cluster.restart_policy import RestartPolicy
from telegraft.harness.cluster.tracer.crash_images import REAL_KILL
from telegraft.harness.cluster.tracer.messages import Place, Takes, TracerSettings, TracerStatus
from telegraft.harness.crash_images.check import CrashImages
from telegraft.harness.crash_images.tests.stand_ins import PATIENCE_S, after_workload, take
from telegraft.harness.systems.clusters.system_cluster import SystemCluster
from telegraft.harness.systems.system import NotDone, Site
from telegraft.harness.systems.tests.table_system import Table

FIRST_ERROR = "fatal: the snapshot is missing"
LATER_ERROR = "fatal: the last start has left a lock"


@dataclass(frozen=True)
class Files:
    """What a member does on its part of an image."""

    value: int = 2
    exits: float = 0  # at this many starts
    needs: int = 0  # it exits unless this member is ready within a second
    loads_s: float = 0  # at each start
    logs_progress: bool = False
    version: int = 0  # tells images apart
    rows: frozendict = frozendict()  # of further keys


GOOD = Files()
BROKEN = Files(exits=math.inf)
STUCK = Files(loads_s=math.inf)


@dataclass
class Cut:
    """``leader`` has made ``call``. The other members were at ``beside``."""

    files: tuple[Files, ...] = (GOOD, GOOD, GOOD)
    call: str = "write log"
    leader: int = 1
    at_ns: int = 50
    beside: str = "fsync log"
    down: tuple[int, ...] = ()

    def part(self, member):
        call = self.call if member == self.leader else self.beside
        part = take(call, f"after {call}", self.at_ns, kill=self.files[member - 1])
        places = frozenset() if member == self.leader else frozenset([Place(call)])
        return part._replace(is_down=member in self.down, other_places=places)


class Disk:
    """An image's number is its ``Files``."""

    def __init__(self, site, system, cuts, real):
        self.settings = TracerSettings(site.directory, site.directory)
        self.status = TracerStatus()
        self.system = system
        self.files = real
        self.starts = 0  # since the last image was restored
        self.restored = []

        led = [cut.part(site.node) for cut in cuts if cut.leader == site.node]
        followed = tuple(cut.part(site.node) for cut in cuts if cut.leader != site.node)
        led.append(take(REAL_KILL.call, "", 10_000, kill=real))
        self.takes = Takes(led, Counter(one.place for one in led), "", followed)

    def query(self):
        return self.status

    def list_takes(self):
        return self.takes

    def restore(self, request):
        self.restored.append(request)
        if not request.copy:
            self.files = self.system.copied if request.is_fresh else request.image
            self.starts = 0
            self.system.rows = {}
        return []


class Member(SupervisedNode):
    """Has no process."""

    async def start(self):
        if self.state != "down":
            return
        system = self.system
        disk = system.disks[self.node_id]
        has_image = (self._directory / "data").exists()
        if any(system.serves(peer.node_id) and peer.ready_s < trio.current_time() for peer in system.members.values()):
            system.started_late.add(self.node_id)
        self.files = disk.files if has_image else GOOD
        self.started_s = trio.current_time()
        self.is_first = not disk.starts
        self.crashed = ""
        self.state = "up"
        system.members[self.node_id] = self
        self.log_path.touch()

        if self.starts and system.works_once:
            self.exit("fatal: the directory is not empty")
        elif disk.starts < self.files.exits:
            self.exit(FIRST_ERROR if self.is_first else LATER_ERROR)
        self.starts += 1
        disk.starts += has_image
        system.most_starts[self.node_id] = max(system.most_starts[self.node_id], disk.starts)

    def exit(self, error):
        self.log(error)
        self.crashed = "it exited"
        self.exit_code = 1
        self.state = "down"

    def log(self, line):
        with self.log_path.open("a") as log:
            print(line, file=log)

    def note_crash(self):
        if self.state == "up" and self.files.needs:
            needed = self.system.members[self.files.needs]
            limit_s = self.started_s + 1
            if trio.current_time() >= limit_s and (needed.state == "down" or needed.ready_s > limit_s):
                self.exit(f"fatal: cannot reach node {needed.node_id}")
        return self.crashed

    async def crash(self, cuts_power):
        self.state = "down"

    @property
    def ready_s(self):
        return self.started_s + self.files.loads_s

    @property
    def is_ready(self):
        return not self.note_crash() and self.state == "up" and trio.current_time() >= self.ready_s


class Replicated(Table):
    """A member serves its own value of the workload's key, if a majority and any ``fixed_leader`` are ready."""

    patience_s = PATIENCE_S
    time_scale = 1
    fixed_leader = 0
    works_once = False
    is_supervised = False
    copied = GOOD

    def __init__(self):
        super().__init__("register")
        self.rows = {}
        self.members = {}  # as last started
        self.disks = {}
        self.announced = []
        self.most_starts = Counter()  # of each member on one image
        self.started_late = set()  # while others served
        self.words = map("".join, product(ascii_lowercase[6:], repeat=4))

    def serves(self, number):
        ready = {other for other, member in self.members.items() if member.is_ready}
        has_leader = not self.fixed_leader or self.fixed_leader in ready
        return number in ready and 2 * len(ready) > len(self.disks) and has_leader

    async def is_healthy(self, sites):
        await trio.sleep(0.5)
        return all(map(self.serves, self.disks))

    async def ask(self, connection, f, key, value):
        await trio.sleep(0.2)
        member = self.members[connection]
        if not self.serves(connection):
            if member.files.logs_progress:
                member.log(f"loaded the table {next(self.words)}")
            raise NotDone("status 503")
        if key in member.files.rows:
            return member.files.rows[key]
        return member.files.value if key == "k" else await super().ask(connection, f, key, value)


def prepared(folder, cuts, *, real=(GOOD, GOOD, GOOD), duration_s=2, **traits):
    """Return the check of a run that has taken these cuts, and whose last kill has left ``real``."""
    system = Replicated()
    vars(system).update(traits)
    sites = {number: Site(number, folder / "nodes" / str(number), {}, {}) for number in range(1, len(real) + 1)}
    nodes = {}
    for number, site in sites.items():
        site.directory.mkdir(parents=True)
        (site.directory / "data").touch()
        nodes[number] = node = Member(number, site.log, list, directory=site.directory)
        node.system = system
        node.starts = 1
        node.restart_policy = RestartPolicy() if system.is_supervised else None
        node.traced_disk = system.disks[number] = Disk(site, system, cuts, real[number - 1])

    cluster = SystemCluster(nodes, Links({}), sites, sites)
    cluster.has_taken_port = lambda number: False
    check = check_of(CrashImages, cluster, system, nodes=len(real), faults=("crash-images",), duration_s=duration_s)
    check.run.progress.alert = lambda line: system.announced.append((line, len(system.disks[1].restored)))
    return after_workload(check, folder)
