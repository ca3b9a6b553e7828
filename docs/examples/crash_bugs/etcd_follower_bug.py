"""A follower of etcd 3.4.23 acknowledges entries that it has not synced, and panics once a power loss takes them back.

strace kills the follower between the write of some entries and their sync. The next start reads them from the page
cache, and acknowledges them without a sync. The power fails just before its next sync, and the follower then panics
when the leader contacts it. The control syncs before the power fails. The script needs root, and no newer release was
tried.
"""

import re
import subprocess
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from crash import http, mounted, run, wait_until

CLIENTS = 24250
PEERS = 24260
CLUSTER = ",".join(f"n{node}=http://127.0.0.1:{PEERS + node}" for node in (1, 2, 3))


@contextmanager
def member(node: int, folder: Path, *launcher: str) -> Iterator[subprocess.Popen[str]]:
    clients = f"http://127.0.0.1:{CLIENTS + node}"
    peers = f"http://127.0.0.1:{PEERS + node}"
    command = f"""etcd --name n{node} --initial-cluster {CLUSTER} --pre-vote --listen-client-urls {clients}
        --advertise-client-urls {clients} --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}"""
    with (
        (folder / f"{node}.log").open("w") as log,
        subprocess.Popen([*launcher, *command.split()], cwd=folder, stderr=log, text=True) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def put(node: int, number: int) -> object:
    return http(CLIENTS + node, "/v3/kv/put", {"key": b64encode(b"%d" % number).decode()})


def attempt(folder: Path, *, is_control: bool) -> str:
    disk = folder / "live.img"
    copy = folder / "copy.img"
    run("mkfs.ext4", "-q", "-b", "4096", disk, "512M")
    with ExitStack() as peers:
        for node in (1, 2):
            peers.enter_context(member(node, folder))
        wait_until(lambda: put(1, 0))

        with mounted(disk) as live:
            with member(3, live):
                wait_until(lambda: put(3, 0))
            run("sync", "--file-system", live)
            for number in range(60):
                put(1, number)

            [log] = live.glob("n3.etcd/member/wal/*.wal")
            for _ in range(3):  # the first sync may have only the commit index
                with member(3, live, "strace", "-f", "-P", str(log), "--inject=fdatasync:signal=KILL") as killed:
                    killed.wait(60)
            if is_control:
                run("sync", "--file-system", live)
            run("cp", disk, copy)

        with mounted(copy) as survivor, member(3, survivor) as follower:
            time.sleep(8)
            panics = re.findall("panic: .*", (survivor / "3.log").read_text())
            return "the follower runs" if follower.poll() is None else f"the follower has exited: {''.join(panics)}"


for label in ("crash", "control"):
    with TemporaryDirectory() as name:
        print(f"{label}: {attempt(Path(name), is_control=label == 'control')}")
