"""Runs a Galera node like a service manager: ``python galera_node.py NODE NODES bootstrap|join SERVER ARGS...``

The working directory is the data directory. A node that has data first recovers its position from InnoDB. Galera aborts
a server whose state transfer is interrupted, or that finds no group in time, so that server is started again. Any other
exit reaches the harness.
"""

import re
import subprocess
import sys
import time
from pathlib import Path

VIEW = Path("gvwstate.dat")
PARTIAL = Path("partial_copy")  # left by an interrupted state transfer

MAX_STARTS = 20

SYNCED = b"Shifting JOINED -> SYNCED"

POSITION = re.compile(rb"Recovered position: (\S+)")

NO_GROUP = b"failed to form singleton view after exceeding max_install_timeouts"
"""Ends a node that returns while the others still exclude its previous process. After a sync, it is a crash."""

FAILED_JOIN = re.compile(
    rb"Will never receive state|State transfer request failed|Receiving IST failed|state transfer interrupted|"
    + NO_GROUP
)


def main(node: int, nodes: int, server: list[str], *, bootstraps: bool) -> int:
    """Run the server until it exits for another reason than a failed join, and return its exit code."""
    for start in range(MAX_STARTS):
        flags = []
        if bootstraps and start == 0:
            flags.append("--wsrep-new-cluster")
        elif Path("mysql").exists() and not PARTIAL.exists():
            code, position = run([*server, "--wsrep-recover"], POSITION)
            if position is None:
                return code or 1
            flags.append(f"--wsrep-start-position={position[1].decode()}")

        save_full_view(node, nodes)
        code, failed_join = run([*server, *flags], FAILED_JOIN)
        if failed_join is None:
            break
    return code


def run(command: list[str], pattern: re.Pattern[bytes]) -> tuple[int, re.Match[bytes] | None]:
    """Run the server and copy its log.

    Return its exit code, as a shell would, and the last match in the log since the server was last in sync.
    """
    match = None
    was_in_sync = False
    with subprocess.Popen(command, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        for line in process.stderr:
            sys.stderr.buffer.write(line)
            sys.stderr.buffer.flush()
            if SYNCED in line:
                match = None
                was_in_sync = True
            elif not (was_in_sync and NO_GROUP in line):
                match = pattern.search(line) or match
    code = process.returncode
    return (128 - code if code < 0 else code), match


def save_full_view(node: int, nodes: int) -> None:
    """Save a primary component that consists of all nodes.

    After all nodes were down, Galera resumes from the most advanced one, but only if all have saved the same component.
    Its own files differ if the nodes did not fail at the same moment.
    """
    incarnation = int(time.monotonic() * 10) % 0xFFFF
    members = [f"member: {identity(member)} 0" for member in range(1, nodes + 1)]
    view = ["#vwbeg", f"view_id: 3 {identity(1)} 1", "bootstrap: 0", *members, "#vwend"]  # 3 means primary
    VIEW.write_text("\n".join([f"my_uuid: {identity(node, incarnation)}", *view, ""]))


def identity(node: int, incarnation: int = 0) -> str:
    """Return a node's UUID. Galera uses the fourth field to tell the starts of one node apart."""
    return f"{node:08x}-0000-1000-{incarnation:04x}-{node:012x}"


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[4:], bootstraps=sys.argv[3] == "bootstrap"))
