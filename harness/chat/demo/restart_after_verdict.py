"""Restarts the nodes of a demo after the verdict, without faults, so that guests can keep chatting."""

from __future__ import annotations

import tomllib
from collections.abc import Callable
from pathlib import Path

import tomli_w

from harness.chat.cluster import Node
from harness.chat.demo.guests import open_chat, until_all_have_left
from harness.chat.direct_cluster import DirectCluster
from harness.cluster.interface import NodeFailed
from harness.cluster.ports import is_free
from harness.cluster.proxy import Address
from impl.cli.connection_hints import view_of_nodes, ways_in
from impl.cli.dev_cluster import node_command
from impl.client.errors import NotDone, OutcomeUnknown

OPEN_S = 60.0


async def look_on(nodes: Path, say: Callable[[str], None], open_s: float = OPEN_S) -> None:
    """Restart the nodes that a run left in the folder ``nodes``, and pass instructions for joining to ``say``. Stop
    them once ``open_s`` has passed and the guest chat is empty, or on cancellation."""
    cluster = _directly(nodes)
    try:
        await cluster.start()
        urls = list(cluster.client_urls().values())
        link = f"{urls[0]}/#{await open_chat(urls)}"
        say(
            f"The nodes go on for {open_s:.0f} s, and for as long as somebody is in this chat,\n"
            f"without faults. Ctrl-C ends them.\n{ways_in(link)}\n"
            f"{view_of_nodes(urls[0])}"
        )
        await until_all_have_left(urls, open_s)
    except NodeFailed as failure:
        say(f"The nodes failed to restart: {failure}")
    except (NotDone, OutcomeUnknown) as failure:
        say(f"The nodes stopped responding: {failure}")
    finally:
        await cluster.stop()
        cluster.kill_now()


def _directly(folder: Path) -> DirectCluster:
    """Return the run's nodes, reconfigured without proxies. Each takes over its proxy's client port if it is free, so
    that open browser tabs keep working."""
    configs = {int(path.stem): tomllib.loads(path.read_text()) for path in folder.glob("[0-9]*.toml")}
    for config in configs.values():
        known = _address(config["peer_urls"][str(config["node_id"])].removeprefix("http://"))
        if is_free(known[1], known[0]):
            config["http"] = f"{known[0]}:{known[1]}"
    dial = {str(node_id): config["peer"] for node_id, config in configs.items()}
    urls = {str(node_id): f"http://{config['http']}" for node_id, config in configs.items()}
    found = {}
    for node_id, config in sorted(configs.items()):
        path = folder / f"afterwards-{node_id}.toml"
        others = {other: address for other, address in dial.items() if other != str(node_id)}
        path.write_text(tomli_w.dumps({**config, "dial": others, "peer_urls": urls}))
        found[node_id] = Node(
            node_id=node_id,
            http=_address(config["http"]),
            peer=_address(config["peer"]),
            config_path=path,
            log_path=folder / f"afterwards-{node_id}.log",
            data_dir=Path(config["data_dir"]),
            command=node_command(path),
        )
    return DirectCluster(found)


def _address(text: str) -> Address:
    host, _, port = text.rpartition(":")
    return host, int(port)
