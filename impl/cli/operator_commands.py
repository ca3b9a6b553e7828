"""The operator's commands and their options. Each imports what it needs when it runs: `telegraft --help` needs none."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from impl.cli import auth
from impl.cli.options import DEFAULT_CLUSTER, URL_VARIABLE, ClusterOption, JsonOption, operate
from impl.cli.plain_help import PlainGroup
from impl.runtime.node_ids import MAX_NODE_ID
from impl.runtime.output import EXIT_USAGE
from impl.runtime.shutdown import ended_in_order

if TYPE_CHECKING:
    from impl.cli.members import Group
    from impl.client.operator import NodeApi

app = typer.Typer()
member_app = typer.Typer(
    cls=PlainGroup, help="The members of a running group: list, add, remove, replace them.", no_args_is_help=True
)
app.add_typer(member_app, name="member")
cluster_app = typer.Typer(cls=PlainGroup, help="A local cluster of real processes.", no_args_is_help=True)
app.add_typer(cluster_app, name="cluster")
app.add_typer(auth.app, name="auth")

ForceOption = Annotated[
    bool, typer.Option("--force", help="Make the change even if it leaves no reachable quorum; risks an outage.")
]


@app.command()
def init(
    config: Annotated[Path, typer.Option("--config", help="The node's configuration, a TOML file.")],
    join: Annotated[
        bool,
        typer.Option("--join", help="The node is to be added to a group that exists, with `telegraft member add`."),
    ] = False,
) -> None:
    """Format a node's data directory, once, before its first start.

    Without --join the node is a founding member: every one of them is formatted with the same cluster name and the
    same set of nodes in `peers`.
    """
    from impl.cli import init as formatting

    raise typer.Exit(formatting.main(config, join=join))


@app.command()
def certs(
    cluster: Annotated[str, typer.Argument(help="The name of the cluster, as its configurations have it.")],
    nodes: Annotated[
        list[str], typer.Argument(metavar="ID[=HOST,...]...", help="Nodes, with the hosts at which clients reach them.")
    ],
    folder: Annotated[Path, typer.Option("--dir", help="Where the authority is, or is to be made.")] = Path("certs"),
    renew: Annotated[
        bool, typer.Option("--renew", help="Replace the certificates of these nodes, which need no restart.")
    ] = False,
) -> None:
    """Make certificates for the nodes of a trial or a small group, and the authority that signs them."""
    _need_cryptography()
    from impl.cli import certificates

    raise typer.Exit(certificates.main(folder, cluster, nodes, renew=renew))


def _need_cryptography() -> None:
    """End with a message if ``cryptography`` is not installed: only the commands that make certificates need it."""
    from importlib.util import find_spec

    from impl.runtime.output import ERROR

    if find_spec("cryptography") is None:
        ERROR.say("telegraft: certificates are made by a package that is not installed: pip install cryptography")
        raise typer.Exit(EXIT_USAGE)


@cluster_app.command()
def up(
    nodes: Annotated[int, typer.Option("--nodes", min=1, max=9, help="How many nodes.")] = 3,
    data_dir: Annotated[Path, typer.Option("--data-dir", help="Where configurations, logs and data are kept.")] = Path(
        "cluster"
    ),
    http_port: Annotated[
        int | None,
        typer.Option("--http-port", min=1, max=65000, help="Node 1's port for clients in a new cluster: 8101."),
    ] = None,
    peer_port: Annotated[
        int | None,
        typer.Option("--peer-port", min=1, max=65000, help="Node 1's port for peers in a new cluster: 9101."),
    ] = None,
    restart: Annotated[bool, typer.Option("--restart/--no-restart", help="Start a node that died again.")] = True,
    trace: Annotated[
        bool, typer.Option("--trace", help="Every node writes down its steps, for `telegraft model trace`.")
    ] = False,
    tls: Annotated[
        bool, typer.Option("--tls", help="A new cluster gets certificates: peers and clients use TLS.")
    ] = False,
    state_machine: Annotated[
        Path | None,
        typer.Option(
            "--state-machine",
            exists=True,
            dir_okay=False,
            help="A program that a new cluster replicates, such as kv.py.",
        ),
    ] = None,
) -> None:
    """Run a cluster on this machine until Ctrl-C. Data is kept: the same command goes on with it."""
    if tls:
        _need_cryptography()
    from impl.cli import dev_cluster

    ports = http_port, peer_port
    options = {"restart": restart, "trace": trace, "tls": tls}
    raise typer.Exit(dev_cluster.main(nodes, data_dir, *ports, **options, state_machine=state_machine))


@app.command()
def chat(
    username: Annotated[str, typer.Argument(metavar="USERNAME")],
    cluster: Annotated[
        list[str] | None,
        typer.Option(
            "--cluster", metavar="URL", envvar=URL_VARIABLE, help="A node of the group; say it again for others."
        ),
    ] = None,
    link: Annotated[
        str | None,
        typer.Option(
            "--join", metavar="LINK", help="The chat to open, by its link, which names a node, too; or by its number."
        ),
    ] = None,
) -> None:
    """Talk in the terminal."""
    from impl.cli import chat as talking

    url, _, number = (link or "").rpartition("#")
    if link is not None and not number.isdecimal():
        raise typer.BadParameter(
            f"{link!r} is not the link of a chat, such as {DEFAULT_CLUSTER}/#1234567", param_hint="--join"
        )
    urls = cluster or [url.rstrip("/") or DEFAULT_CLUSTER]
    raise typer.Exit(talking.main(urls, username, int(number) if number else None))


def _operate(url: str, work: Callable[[Group], Awaitable[object]], *, force: bool = False) -> None:
    """Do something with the members of a running group."""
    from impl.cli.members import Group
    from impl.runtime.output import ERROR

    operate(url, lambda api: work(Group(api, ERROR.say, force=force)))


@member_app.command("list")
def list_members(cluster: ClusterOption = DEFAULT_CLUSTER, as_json: JsonOption = False) -> None:
    """List the members of the group, its leader, and how far each member is behind."""
    from impl.cli.members import table
    from impl.runtime.output import answer

    async def work(group: Group) -> None:
        seen = await group.look()
        raise typer.Exit(answer(json.dumps(seen) if as_json else table(seen)))

    _operate(cluster, work)


@member_app.command("add")
def add_member(
    url: Annotated[str, typer.Argument(metavar="NEW_URL", help="The new node; it runs, formatted with init --join.")],
    cluster: ClusterOption = DEFAULT_CLUSTER,
    learner: Annotated[bool, typer.Option("--learner", help="It gets everything, and does not vote.")] = False,
    force: ForceOption = False,
) -> None:
    """Add a node: as a learner first, and as a voter once it has caught up."""
    _operate(cluster, lambda group: group.add(url, learner=learner), force=force)


@member_app.command("remove")
def remove_member(
    node_id: Annotated[int, typer.Argument(min=1, max=MAX_NODE_ID)],
    cluster: ClusterOption = DEFAULT_CLUSTER,
    force: ForceOption = False,
) -> None:
    """Take a node out of the group."""
    _operate(cluster, lambda group: group.remove(node_id), force=force)


@member_app.command("promote")
def promote_member(
    node_id: Annotated[int, typer.Argument(min=1, max=MAX_NODE_ID)],
    cluster: ClusterOption = DEFAULT_CLUSTER,
    force: ForceOption = False,
) -> None:
    """Make a learner a voter, once it has caught up."""
    _operate(cluster, lambda group: group.promote(node_id), force=force)


@member_app.command("replace")
def replace_member(
    old: Annotated[int, typer.Argument(min=1, max=MAX_NODE_ID, metavar="OLD", help="The node that leaves.")],
    url: Annotated[str, typer.Argument(metavar="NEW_URL", help="The node that takes its place.")],
    cluster: ClusterOption = DEFAULT_CLUSTER,
    force: ForceOption = False,
) -> None:
    """Put a new node into the place of an old one: it catches up first, then both are swapped in one change."""
    _operate(cluster, lambda group: group.replace(old, url), force=force)


@app.command()
def transfer(
    cluster: ClusterOption = DEFAULT_CLUSTER,
    target: Annotated[
        int, typer.Argument(min=0, max=MAX_NODE_ID, help="A voter; 0: the one with the longest log.")
    ] = 0,
) -> None:
    """Hand leadership over to another node."""
    _operate(cluster, lambda group: group.transfer(target))


@app.command()
def backup(
    file: Annotated[Path, typer.Argument(help="Where to write it; it must not exist.")],
    cluster: ClusterOption = DEFAULT_CLUSTER,
    fresh: Annotated[bool, typer.Option("--fresh/--newest", help="Take a snapshot now, or use the newest.")] = True,
    config: Annotated[
        Path | None, typer.Option("--config", help="Of a node that is stopped: read its data directory instead.")
    ] = None,
) -> None:
    """Save the state of a node: a snapshot, as `telegraft restore` takes it."""
    from impl.cli.backup import download
    from impl.runtime.output import ERROR, done

    if file.exists():
        ERROR.say(f"telegraft: {file} exists: choose another name")
        raise typer.Exit(EXIT_USAGE)
    if config is not None:
        from impl.cli import offline_backup

        raise typer.Exit(offline_backup.main(config, file))

    async def work(group: Group) -> None:
        index, size_bytes = await download(group.api, file, fresh=fresh)
        done(f"{file}: everything up to entry {index}, {size_bytes:,} bytes")

    _operate(cluster, work)


@app.command()
def restore(
    backup: Annotated[Path, typer.Argument(help="A file that `telegraft backup` has written.")],
    config: Annotated[Path, typer.Option("--config", help="The configuration of a founding member of the new group.")],
    same_name: Annotated[
        bool, typer.Option("--same-name", help="The new cluster may have the name of the old one, which is gone.")
    ] = False,
) -> None:
    """Make the data directory of a founding member of a new group out of a backup.

    Run it once for each founding member, with the same backup and each member's own configuration; then start them.
    """
    from impl.cli import restore as restoring

    raise typer.Exit(restoring.main(config, backup, same_name=same_name))


@app.command()
def doctor(
    data_dir: Annotated[
        Path | None, typer.Argument(metavar="DATA_DIR", help="The data directory of a node that is stopped.")
    ] = None,
    as_json: JsonOption = False,
    set_aside: Annotated[
        bool,
        typer.Option("--set-aside", help="Keep what is there in a folder beside, and format anew, to join the group."),
    ] = False,
    compare_state: Annotated[
        bool,
        typer.Option(
            "--compare-state",
            help="Make the chat state a second time from the log, and compare: finds any changed bit.",
        ),
    ] = False,
    config: Annotated[
        Path | None,
        typer.Option(
            "--config",
            help="Look at the certificates that this configuration names, too. --compare-state needs it if the group "
            "has a state machine of its own.",
        ),
    ] = None,
    cluster: Annotated[
        str | None,
        typer.Option(
            "--cluster", metavar="URL", help="Instead: do all nodes of this group do the same with its own commands?"
        ),
    ] = None,
) -> None:
    """Look at a data directory and say what it holds, and whether it is damaged. Changes nothing by itself."""
    if (data_dir is None) == (cluster is None):
        raise typer.BadParameter("name a data directory, or a running group with --cluster", param_hint="DATA_DIR")
    if compare_state and (data_dir is None or set_aside):
        raise typer.BadParameter("it is for a data directory, and not with --set-aside", param_hint="--compare-state")
    if data_dir is None:
        _compare_nodes(cluster or "", as_json=as_json)
        return
    from impl.cli.doctor import report as doctor

    with ended_in_order():  # a comparison removes its copy of the state then
        status = doctor.main(data_dir, as_json=as_json, aside=set_aside, config=config, compare_state=compare_state)
    raise typer.Exit(status)


def _compare_nodes(url: str, *, as_json: bool) -> None:
    from impl.cli.doctor.cluster_comparison import ask, tell

    async def work(api: NodeApi) -> None:
        raise typer.Exit(tell(await ask(api), as_json=as_json))

    operate(url, work)
