"""A member of a ZooKeeper 3.9.5 cluster cannot start after a kill in its catch-up. Needs kazoo, and jars in CLASSPATH.

Server 3 misses an election and ten writes. When it returns, it logs those writes, and only then saves the new epoch by
way of `currentEpoch.tmp`. A kill before it creates that file (`epoch`) leaves a log that is newer than the saved epoch.
A kill before it writes to that file (`empty`) leaves it empty, and each start fails to parse it. The other two servers
keep the data. ZooKeeper 3.8.0 rejoins after both kills.

An older bug, a kill between a snapshot and its epoch, gave the same error as `epoch`:
https://github.com/apache/zookeeper/pull/1109
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from crash import Crash, exchange, main, server, wait_until
from kazoo.client import KazooClient

PORTS = {1: 24211, 2: 24212, 3: 24213}
JAVA = "java -Xmx128m -XX:TieredStopAtLevel=1 org.apache.zookeeper.server.quorum.QuorumPeerMain"


def status(member: int) -> str:
    return exchange(PORTS[member], "srvr", "Mode: (leader|follower)")


def start(member: int) -> AbstractContextManager[None]:
    """Server 1 cannot wait for a role, because it starts without a quorum."""
    return server(f"{JAVA} {member}.cfg", PORTS[member], lambda: member == 1 or status(member))


@contextmanager
def quorum() -> Iterator[None]:
    with start(1), start(2):
        wait_until(lambda: status(1))
        yield


@contextmanager
def client(member: int) -> Iterator[KazooClient]:
    session = KazooClient(f"127.0.0.1:{PORTS[member]}")
    session.start()
    yield session
    session.stop()


def store(member: int, numbers: range) -> None:
    with client(member) as session:
        for number in numbers:
            session.create(f"/items/{number}", makepath=True)


def prepare() -> None:
    common = ["clientPortAddress=127.0.0.1", "admin.enableServer=false", "initLimit=10", "syncLimit=5"]
    common += [f"server.{member}=127.0.0.1:{port + 10}:{port + 20}" for member, port in PORTS.items()]
    for member, port in PORTS.items():
        Path(f"data{member}").mkdir()
        Path(f"data{member}/myid").write_text(str(member))
        Path(f"{member}.cfg").write_text("\n".join([*common, f"dataDir=data{member}", f"clientPort={port}"]))
    with quorum(), start(3):
        store(3, range(10))


def write() -> None:
    with quorum():
        store(2, range(10, 20))
        with start(3):
            pass


def read() -> str:
    with quorum(), start(3), client(3) as session:
        return f"server 3 has rejoined, with {len(session.get_children('/items'))} of 20 items"


EPOCH = "data3/version-2/currentEpoch.tmp"
main(prepare, write, read, epoch=Crash("openat", EPOCH), empty=Crash("write", EPOCH))
