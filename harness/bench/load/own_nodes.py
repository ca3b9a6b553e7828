"""Nodes for one load alone: a fresh group on free loopback ports, in a folder that is removed with it.

They are real nodes on the real disk, as ``telegraft cluster up`` starts them, without anything between them. They end
with the load, whatever ends it.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from harness.bench.load.nodes import NoCluster
from harness.chat.direct_cluster import prepare_direct
from harness.cluster.node import NodeFailed
from impl.cli.dev_cluster import node_command

MOUNTS = Path("/proc/mounts")


def in_memory(directory: Path | None, mounts: Path = MOUNTS) -> str:
    """A warning if files there are kept in memory, as many systems keep temporary ones; empty if they are on a disk, or
    if the system does not tell."""
    folder = (directory or Path(tempfile.gettempdir())).resolve()
    try:
        kinds = {
            Path(fields[1]): fields[2] for line in mounts.read_text().splitlines() if len(fields := line.split()) > 2
        }
    except OSError:
        return ""
    mounted = next((place for place in (folder, *folder.parents) if place in kinds), folder)
    if kinds.get(mounted) not in ("tmpfs", "ramfs"):
        return ""
    return f"{folder} is in memory, where a sync costs nothing: name a folder on a disk with --directory"


@contextmanager
def own_nodes(count: int, directory: Path | None, *, is_proxy: bool = False) -> Iterator[list[str]]:
    """The URLs of new nodes, which run until the end of the block. ``directory`` is on the disk that they use;
    None: where the system has temporary files. Raises ``NoCluster``.

    ``is_proxy``: they take this machine for a proxy, so that it may log in for many clients. Then everybody has to."""
    with tempfile.TemporaryDirectory(prefix="telegraft-load-", dir=directory) as folder:
        options = {"proxies": ["127.0.0.1"]} if is_proxy else {}
        cluster = prepare_direct(Path(folder), nodes=count, name="load", options=options)
        for node in cluster.nodes.values():
            node.command = node_command(node.config_path)
        try:
            trio.run(cluster.start)
            yield list(cluster.client_urls().values())
        except NodeFailed as error:
            raise NoCluster(str(error)) from error
        finally:
            try:
                trio.run(cluster.stop)
            finally:
                cluster.kill_now()
