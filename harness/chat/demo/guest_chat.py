"""Creates the demo's chat for guests, and restarts the nodes after the verdict so that guests can keep chatting."""

import tomllib
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import httpx2
import tomli_w
import trio

from telegraft.harness.chat.cluster import Cluster, Node, format_address
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.ports import is_free
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.cli.cluster.dev_cluster import node_command
from telegraft.impl.cli.connection_hints import connection_instructions
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.http.server import parse_bind

HOST: Final = "telegraft"
"""The user who creates the guest chat."""

HOST_CREATION: Final = {"username": HOST, "txn_id": "host"}
"""The request that creates the host."""

CHAT: Final = "demo"

WELCOME: Final = (
    "Write something. During the run, nodes of this cluster are killed, paused and partitioned. Your messages are "
    "still stored exactly once and in order."
)

OPEN_S = 60.0


async def open_chat(urls: Sequence[str], transport: httpx2.AsyncBaseTransport | None = None) -> int:
    """Create the guest chat and return its id. Idempotent; client errors propagate."""
    async with Client(urls, transport=transport) as client:
        host = await _host(client)
        chat_id = (await host.create_chat(CHAT, txn_id="chat")).chat_id
        await host.send(chat_id, WELCOME, txn_id="welcome")
    return chat_id


async def wait_until_empty(urls: Sequence[str], at_least_s: float) -> None:
    """Wait ``at_least_s``, then until no guest is present in the demo host's chats. Client errors propagate."""
    here: dict[int, tuple[int, ...]] = {}  # users by chat

    def on_presence(presence: ChatPresence) -> None:
        here[presence.chat_id] = presence.here

    async def follow() -> None:
        with suppress(NotDone):  # all nodes have stopped
            async with host.events(people=on_presence) as events:
                async for _ in events:
                    pass
        here.clear()

    async with Client(urls) as client, trio.open_nursery() as nursery:
        host = await _host(client)
        nursery.start_soon(follow)
        await trio.sleep(at_least_s)
        while any(len(users) > 1 for users in here.values()):  # noqa: ASYNC110 - a delay of a second is harmless
            await trio.sleep(1)
        nursery.cancel_scope.cancel()


async def _host(client: Client) -> Client:
    """Return a client that acts as the host, the user who owns the guest chat. Create that user if needed."""
    created = await client.create_user(**HOST_CREATION)
    return client.as_user(created.user_id)


async def restart_for_guests(nodes: Path, echo: Callable[[str], None], open_s: float = OPEN_S) -> None:
    """Restart the nodes that a run left in the folder ``nodes``, and pass instructions for joining to ``echo``. Stop
    them once ``open_s`` has passed and the guest chat is empty, or on cancellation."""
    cluster = _without_proxies(nodes)
    try:
        await cluster.start()
        urls = list(cluster.client_urls().values())
        link = f"{urls[0]}/#{await open_chat(urls)}"
        echo(
            f"The nodes run again for {open_s:.0f} s, and while anyone chats. Ctrl-C stops them.\n"
            f"{connection_instructions(link)}"
        )
        await wait_until_empty(urls, open_s)
    except NodeFailed as failure:
        echo(f"The nodes failed to restart: {failure}")
    except (NotDone, OutcomeUnknown) as failure:
        echo(f"The nodes stopped responding: {failure}")
    except (RequestInvalid, RequestRejected) as refusal:  # a guest has deleted the chat, or made logins required
        echo(f"The chat cannot be opened again: {refusal}")
    finally:
        await cluster.stop()
        cluster.kill_now()


def _without_proxies(folder: Path) -> Cluster:
    """Return the run's nodes, reconfigured without proxies. Each takes over its port for guests if that is free, so
    that open browser tabs keep working."""
    configs = {int(path.stem): tomllib.loads(path.read_text()) for path in folder.glob("[0-9]*.toml")}
    for config in configs.values():
        proxy = parse_bind(config["peer_urls"][str(config["node_id"])].removeprefix("http://"))
        if is_free(proxy[1], proxy[0]):
            config["http"] = format_address(proxy)
    dial = {str(node_id): config["peer"] for node_id, config in configs.items()}
    urls = {str(node_id): f"http://{config['http']}" for node_id, config in configs.items()}
    nodes = {}
    for node_id, config in sorted(configs.items()):
        path = folder / f"afterwards-{node_id}.toml"
        others = {other: address for other, address in dial.items() if other != str(node_id)}
        path.write_text(tomli_w.dumps({**config, "dial": others, "peer_urls": urls}))
        http = parse_bind(config["http"])
        peer = parse_bind(config["peer"])
        data_dir = Path(config["data_dir"])
        nodes[node_id] = Node(
            node_id, http, peer, path, path.with_suffix(".log"), data_dir=data_dir, command=node_command(path)
        )
    return Cluster(nodes)
