"""Declares the operator commands. Each imports its implementation lazily to keep ``telegraft --help`` fast."""

import math
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated, Any

import typer

from telegraft.impl.cli import auth
from telegraft.impl.cli.help import Application, StrictCommand, TextCommand
from telegraft.impl.cli.messaging import files
from telegraft.impl.cli.node.startup import without_garbage_collection
from telegraft.impl.cli.options import (
    DEFAULT_CLUSTER,
    URL_VARIABLE,
    ClusterOption,
    ConfigOption,
    JsonOption,
    UserOption,
    node_urls,
    operate,
    parse_chat_link,
)
from telegraft.impl.runtime.extras import missing_for_push
from telegraft.impl.runtime.node_ids import MAX_NODE_ID
from telegraft.impl.runtime.output import ERROR, EXIT_FAILED, print_error, print_result, print_warning
from telegraft.impl.runtime.processes.shutdown import sigterm_as_interrupt
lazy from telegraft.impl.cli import certificates
lazy from telegraft.impl.cli import push_key as push_key_command
lazy from telegraft.impl.cli.backups import backup as backup_command
lazy from telegraft.impl.cli.backups import recover as recover_command
lazy from telegraft.impl.cli.backups import restore as restore_command
lazy from telegraft.impl.cli.cluster import compare, dev_cluster, health
lazy from telegraft.impl.cli.cluster.members import ClusterAdmin
lazy from telegraft.impl.cli.doctor import report as doctor_command
lazy from telegraft.impl.cli.doctor.plugin_determinism import ask, print_comparison
lazy from telegraft.impl.cli.messaging import chat as chat_command
lazy from telegraft.impl.cli.messaging import download as download_command
lazy from telegraft.impl.cli.messaging import send as send_command
lazy from telegraft.impl.cli.node import init as init_command
lazy from telegraft.impl.runtime.config import is_configured_by_environment

app = Application(command_class=StrictCommand)
member_app = Application(command_class=StrictCommand, help="List, add, remove and replace cluster members.")
app.add_typer(member_app, name="member")
cluster_app = Application(
    command_class=StrictCommand, help="Run a local development cluster, or check a cluster's health."
)
app.add_typer(cluster_app, name="cluster")
app.add_typer(auth.app, name="auth")
app.add_typer(files.app, name="files")

NodeIdArgument = Annotated[int, typer.Argument(min=1, max=MAX_NODE_ID, help="The member's id.")]
ForceOption = Annotated[
    bool, typer.Option("--force", help="Make the change even if it leaves no reachable quorum; risks an outage.")
]
KeepTokensOption = Annotated[
    bool, typer.Option("--keep-tokens", help="Keep sessions and API tokens, even those revoked after the backup.")
]


@app.command()
def init(
    config: ConfigOption = None,
    join: Annotated[
        bool,
        typer.Option("--join", help="Prepare to join an existing cluster with `telegraft member add`."),
    ] = False,
) -> None:
    """Format a node's data directory before its first start.

    Without --join, the node is an initial member. All initial members need the same cluster name and the same set of
    nodes in `peers`.

    Examples:
        telegraft init --config node.toml
        telegraft init --config node-4.toml --join
    """
    raise typer.Exit(init_command.main(config, join=join))


@app.command()
def certs(
    cluster: Annotated[str, typer.Argument(help="The cluster name used in the node configurations.")],
    nodes: Annotated[
        list[str], typer.Argument(metavar="ID[=HOST,...]...", help="Node ids, each with its client-facing hosts.")
    ],
    folder: Annotated[Path, typer.Option("--dir", metavar="DIR", help="The CA directory; created if missing.")] = Path(
        "certs"
    ),
    renew: Annotated[
        bool, typer.Option("--renew", help="Renew these nodes' certificates. No restart is needed.")
    ] = False,
) -> None:
    """Create a certificate authority and node certificates for a small cluster.

    Examples:
        telegraft certs chat 1=10.0.0.1 2=10.0.0.2 3=10.0.0.3
        telegraft certs chat 2 --renew
    """
    raise typer.Exit(certificates.main(folder, cluster, nodes, renew=renew))


@app.command("push-key")
def push_key(file: Annotated[Path, typer.Argument(help="The file to create. It is never overwritten.")]) -> None:
    """Create the key with which a cluster sends Web Push notifications.

    Needs the `push` extra.

    Examples:
        telegraft push-key push.pem
    """
    _require_push()
    raise typer.Exit(push_key_command.main(file))


def _require_push() -> None:
    if missing := missing_for_push():
        raise typer.Exit(print_error(missing))


@cluster_app.command()
def up(
    nodes: Annotated[int, typer.Option("--nodes", min=1, max=9, help="The number of nodes.")] = 3,
    data_dir: Annotated[
        Path, typer.Option("--data-dir", metavar="DIR", help="The directory for configs, logs and data.")
    ] = Path("cluster"),
    http_port: Annotated[
        int | None,
        typer.Option(
            "--http-port",
            metavar="PORT",
            min=1,
            max=65000,
            help="Node 1's client port in a new cluster.",
            show_default="8101",
        ),
    ] = None,
    peer_port: Annotated[
        int | None,
        typer.Option(
            "--peer-port",
            metavar="PORT",
            min=1,
            max=65000,
            help="Node 1's peer port in a new cluster.",
            show_default="9101",
        ),
    ] = None,
    restart: Annotated[bool, typer.Option("--restart/--no-restart", help="Restart nodes that exit.")] = True,
    trace: Annotated[
        bool, typer.Option("--trace", help="Record each node's steps for `telegraft model trace`.")
    ] = False,
    tls: Annotated[bool, typer.Option("--tls", help="Use TLS for peers and clients in a new cluster.")] = False,
    state_machine: Annotated[
        Path | None,
        typer.Option(
            "--state-machine",
            exists=True,
            dir_okay=False,
            help="A state machine for a new cluster, such as kv.py.",
        ),
    ] = None,
    push: Annotated[
        str | None,
        typer.Option("--push", metavar="CONTACT", help="Enable Web Push, with your mailto: or https: URL."),
    ] = None,
) -> None:
    """Run a cluster on this machine until Ctrl-C. Data is kept, so the same command resumes it.

    Examples:
        telegraft cluster up
        telegraft cluster up --nodes 5 --tls --data-dir five
        telegraft cluster up --push mailto:ops@example.org
    """
    if push is not None:
        _require_push()
    plugin = state_machine and state_machine.resolve()
    raise typer.Exit(
        dev_cluster.main(
            nodes,
            data_dir,
            http_port,
            peer_port,
            restart=restart,
            trace=trace,
            tls=tls,
            state_machine=plugin,
            push=push,
        )
    )


@cluster_app.command("health")
def check_health(
    cluster: ClusterOption = None,
    as_json: JsonOption = False,
    timeout_s: Annotated[
        float,
        typer.Option("--deadline", metavar="SECONDS", min=1, max=3600, help="The time limit of one check."),
    ] = 12,
    wait_s: Annotated[
        float, typer.Option("--wait", metavar="SECONDS", min=0, help="Repeat the check this long, until healthy.")
    ] = 0,
) -> None:
    """Check that every member is reachable and up to date. Needs no token.

    Exit code: 0 healthy, 1 degraded but serving, 3 no quorum or no response.

    Examples:
        telegraft cluster health --cluster https://10.0.0.1:8101 --wait 60
    """
    if not math.isfinite(timeout_s + wait_s):
        raise typer.BadParameter("expected a finite number of seconds", param_hint="--deadline or --wait")
    group = operate(cluster, lambda api: health.check(api, timeout_s, wait_s))
    if not as_json:
        for warning in group["warnings"]:
            print_warning(warning)  # scripts read the table and the verdict
    raise typer.Exit(print_result(health.report(group, as_json=as_json), health.EXIT_CODES[group["status"]]))


@cluster_app.command("compare")
def compare_states(
    cluster: ClusterOption = None,
    as_json: JsonOption = False,
    timeout_s: Annotated[
        int,
        typer.Option("--deadline", metavar="SECONDS", min=1, max=86400, help="How long to wait for the result."),
    ] = 3600,
) -> None:
    """Compare the members' states now. Each node reads all of its data.

    Exit code: 0 all are equal, 1 they differ, 3 some member's state could not be compared.

    Examples:
        telegraft cluster compare --json
    """
    result = operate(cluster, lambda api: compare.request(api, timeout_s))
    raise typer.Exit(print_result(compare.report(result, as_json=as_json), compare.EXIT_CODES[result["verdict"]]))


@app.command()
def chat(
    username: Annotated[str, typer.Argument(help="Your username.")],
    cluster: ClusterOption = None,
    link: Annotated[
        str | None,
        typer.Option("--join", metavar="LINK", help="The chat to open: its id, or a link that also names a node."),
    ] = None,
) -> None:
    """Chat in the terminal.

    Examples:
        telegraft chat ann
        telegraft chat bob --join 'http://127.0.0.1:8101/#1234567'
    """
    url, chat_id, _ = (DEFAULT_CLUSTER, None, 0) if link is None else parse_chat_link(link, "--join")
    raise typer.Exit(chat_command.main(node_urls(cluster, url), username, chat_id))


def _positive(timeout_s: float | None) -> float | None:
    if timeout_s is not None and not timeout_s > 0:  # also true for NaN
        raise typer.BadParameter("expected a positive number", param_hint="--deadline")
    return timeout_s


ChatArgument = Annotated[str, typer.Argument(metavar="CHAT", help="The chat's id, or a link that also names a node.")]
RetryOption = Annotated[
    float | None,
    typer.Option(
        "--deadline",
        metavar="SECONDS",
        callback=_positive,
        help="How long to retry a request. Default: 10, or more on a slow link.",
    ),
]


class _SendCommand(TextCommand):
    """Tells ``main`` which inputs ``send`` is meant to read, even if its arguments are invalid."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        inputs = ctx.ensure_object(list)
        try:
            values, _, _ = self.make_parser(ctx).parse_args(list(args))
        except typer.TyperException:
            inputs += [word.removeprefix("--file=") for word in args]
        else:
            # Standard input is otherwise left alone: it may belong to a loop around the command.
            text = values.get("text")
            inputs += values.get("paths", [])
            if text == "-" or (text is None and not inputs):
                inputs.append("-")
        return super().parse_args(ctx, args)


@app.command(cls=_SendCommand)
def send(
    chat_id: ChatArgument,
    text: Annotated[
        str | None,
        typer.Argument(metavar="TEXT", help="The message, or `-` for standard input, the default without --file."),
    ] = None,
    cluster: ClusterOption = None,
    username: UserOption = None,
    txn_id: Annotated[
        str | None, typer.Option("--txn-id", metavar="ID", help="Repeating the command with this id posts only once.")
    ] = None,
    timeout_s: RetryOption = None,
    as_json: JsonOption = False,
    paths: Annotated[
        list[str] | None,
        typer.Option("--file", metavar="PATH", help="A file to attach, or `-` for standard input. Can be repeated."),
    ] = None,
    stdin_name: Annotated[
        str | None, typer.Option("--name", metavar="NAME", help="The name of the file from standard input.")
    ] = None,
) -> None:
    """Post a message as the user of TELEGRAFT_TOKEN, and print its sequence number.

    Exit code: 0 posted, 1 not posted, 2 invalid input, 3 unknown (retry with the transaction id that is printed).

    Examples:
        telegraft send 1234567 'The build passed' --txn-id build-42
        telegraft send 1234567 --user ann < notes.txt
        telegraft send 1234567 'It failed' --file build.log --file screen.png
    """
    with without_garbage_collection():
        main = send_command.main

    link = parse_chat_link(chat_id, "CHAT")
    urls = node_urls(cluster, link.url)
    with sigterm_as_interrupt():
        code = main(
            urls,
            link.chat_id,
            text,
            username=username,
            txn_id=txn_id,
            timeout_s=timeout_s,
            as_json=as_json,
            paths=paths or (),
            stdin_name=stdin_name or "",
        )
    raise typer.Exit(code)


@app.command()
def download(
    chat_id: ChatArgument,
    seq: Annotated[
        int | None,
        typer.Argument(metavar="MESSAGE", min=1, help="The message's sequence number. Default: the last with files."),
    ] = None,
    folder: Annotated[Path, typer.Option("--dir", metavar="DIR", help="The directory to save in.")] = Path(),
    cluster: ClusterOption = None,
    username: UserOption = None,
    timeout_s: RetryOption = None,
) -> None:
    """Save the files of a message, and print their paths. No file is overwritten.

    Exit code: 0 all saved, 1 not all saved, 2 invalid input.

    Examples:
        telegraft download 1234567
        telegraft download 1234567 42 --dir logs
    """
    with without_garbage_collection():
        main = download_command.main

    link = parse_chat_link(chat_id, "CHAT")
    if seq is not None and link.seq not in (0, seq):
        raise typer.BadParameter(f"the link already names message {link.seq}", param_hint="MESSAGE")
    urls = node_urls(cluster, link.url)
    with sigterm_as_interrupt():
        code = main(urls, link.chat_id, seq or link.seq or None, folder, username=username, timeout_s=timeout_s)
    raise typer.Exit(code)


def _operate[T](cluster: list[str] | None, work: Callable[[ClusterAdmin], Awaitable[T]], *, force: bool = False) -> T:
    """Run a membership operation against a running cluster."""
    return operate(cluster, lambda api: work(ClusterAdmin(api, ERROR.write_line, force=force)))


@member_app.command("list")
def list_members(cluster: ClusterOption = None, as_json: JsonOption = False) -> None:
    """List the members with their health, lag, last contact, applied index and version.

    Examples:
        telegraft member list --cluster https://10.0.0.1:8101
    """
    group = _operate(cluster, health.list_members)
    raise typer.Exit(print_result(health.report(group, as_json=as_json), 0 if group["leader_id"] else EXIT_FAILED))


@member_app.command("add")
def add_member(
    url: Annotated[str, typer.Argument(metavar="NEW_URL", help="A running node, prepared with `init --join`.")],
    cluster: ClusterOption = None,
    learner: Annotated[bool, typer.Option("--learner", help="Keep the node as a non-voting learner.")] = False,
    force: ForceOption = False,
) -> None:
    """Add a node as a learner, and promote it once it has caught up.

    Examples:
        telegraft member add https://10.0.0.4:8101
    """
    _operate(cluster, lambda admin: admin.add(url, learner=learner), force=force)


@member_app.command("remove")
def remove_member(node_id: NodeIdArgument, cluster: ClusterOption = None, force: ForceOption = False) -> None:
    """Remove a node from the cluster.

    Examples:
        telegraft member remove 3
    """
    _operate(cluster, lambda admin: admin.remove(node_id), force=force)


@member_app.command("promote")
def promote_member(node_id: NodeIdArgument, cluster: ClusterOption = None, force: ForceOption = False) -> None:
    """Make a learner a voter, once it has caught up.

    Examples:
        telegraft member promote 4
    """
    _operate(cluster, lambda admin: admin.promote(node_id), force=force)


@member_app.command("replace")
def replace_member(
    old: Annotated[int, typer.Argument(min=1, max=MAX_NODE_ID, metavar="OLD", help="The member to remove.")],
    url: Annotated[str, typer.Argument(metavar="NEW_URL", help="The URL of the replacement node.")],
    cluster: ClusterOption = None,
    force: ForceOption = False,
) -> None:
    """Replace a member: the new node catches up, then the two are swapped in one change.

    Examples:
        telegraft member replace 3 https://10.0.0.4:8101
    """
    _operate(cluster, lambda admin: admin.replace(old, url), force=force)


@app.command()
def transfer(
    cluster: ClusterOption = None,
    target: Annotated[
        int, typer.Argument(min=0, max=MAX_NODE_ID, help="A voter's id. Default: the one with the longest log.")
    ] = 0,
) -> None:
    """Transfer leadership to another node.

    Examples:
        telegraft transfer 2
    """
    _operate(cluster, lambda admin: admin.transfer(target))


@app.command()
def backup(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The output file, which must not exist.")],
    cluster: ClusterOption = None,
    fresh: Annotated[bool, typer.Option("--fresh/--newest", help="Take a snapshot now, or use the newest.")] = True,
    config: Annotated[
        Path | None, typer.Option("--config", help="Read the data directory of this stopped node instead.")
    ] = None,
    offline: Annotated[
        bool, typer.Option("--offline", help="Like --config, for a stopped node configured by TELEGRAFT_* variables.")
    ] = False,
) -> None:
    """Save a snapshot of a node's state for `telegraft restore`.

    If login is required, set TELEGRAFT_TOKEN to an administrator's session or a token from `telegraft auth token
    LABEL --backup`.

    Examples:
        telegraft backup chat.backup --cluster https://10.0.0.1:8101
        telegraft backup chat.backup --config node.toml
    """
    source = context.get_parameter_source("cluster")
    names_cluster = source is not None and source.name == "COMMANDLINE"  # the variable may be set for other commands
    if (config is not None or offline) and (names_cluster or not fresh):
        raise typer.BadParameter(
            "--cluster and --newest are for a running node, --config and --offline for a stopped one"
        )
    raise typer.Exit(backup_command.main(file, ",".join(node_urls(cluster)), config, fresh=fresh, offline=offline))


@app.command()
def restore(
    backup: Annotated[Path, typer.Argument(help="A file written by `telegraft backup`.")],
    config: ConfigOption = None,
    same_name: Annotated[
        bool, typer.Option("--same-name", help="Allow reusing the name of the old cluster, if it is gone.")
    ] = False,
    keep_tokens: KeepTokensOption = False,
) -> None:
    """Create the data directory of an initial member of a new cluster from a backup.

    Run this once per initial member, with the same backup and options and that member's configuration, then start
    the nodes. All sessions and API tokens end, so webhooks and backup tokens must be made again.

    Examples:
        telegraft restore chat.backup --config node.toml
    """
    raise typer.Exit(restore_command.main(config, backup, same_name=same_name, keep_tokens=keep_tokens))


@app.command()
def recover(
    file: Annotated[Path, typer.Argument(help="The backup to write. If it exists, the nodes are restored from it.")],
    config: Annotated[
        list[Path] | None,
        typer.Option(
            "--config",
            metavar="FILE",
            help="A stopped node to read and restore; may be repeated. Default: TELEGRAFT_*.",
        ),
    ] = None,
    copy: Annotated[
        list[Path] | None,
        typer.Option("--copy", metavar="DIR", help="A copy of another node's data directory; may be repeated."),
    ] = None,
    keep_tokens: KeepTokensOption = False,
) -> None:
    """Rebuild a cluster that has no intact majority from the best copies, and say what may be lost.

    Stop all nodes first. Their old files are kept. Repeat the command with the same file on each other machine.
    All sessions and API tokens end, unless every member gets --keep-tokens.

    Examples:
        telegraft recover chat.backup --config node.toml --copy data-of-node-2
        telegraft recover chat.backup --config node-1.toml --config node-2.toml
    """
    raise typer.Exit(recover_command.main(file, config or (), copy or (), keep_tokens=keep_tokens))


@app.command()
def doctor(
    data_dir: Annotated[
        Path | None,
        typer.Argument(metavar="DATA_DIR", help="The data directory of a stopped node. Default: the configured one."),
    ] = None,
    as_json: JsonOption = False,
    set_aside: Annotated[
        bool,
        typer.Option("--set-aside", help="Move the contents aside and reformat, to rejoin the cluster."),
    ] = False,
    compare_state: Annotated[
        bool,
        typer.Option(
            "--compare-state",
            help="Compare chat.db with this node's own snapshot and log. See also `telegraft cluster compare`.",
        ),
    ] = False,
    config: Annotated[
        Path | None,
        typer.Option(
            "--config",
            help="Also check this configuration's certificates. Required for --compare-state with a "
            "custom state machine.",
        ),
    ] = None,
    cluster: Annotated[
        list[str] | None,
        typer.Option(
            "--cluster",
            metavar="URL",
            help="Instead, check that a running cluster's custom state machine agrees on all nodes. "
            f"Default, if no node is configured: {URL_VARIABLE}.",
        ),
    ] = None,
) -> None:
    """Inspect a data directory and check it for corruption. Read-only by default.

    Examples:
        telegraft doctor node-1/data
        telegraft doctor --config node.toml --compare-state
    """
    is_local = data_dir is not None or (cluster is None and (config is not None or is_configured_by_environment()))
    if not (is_local or cluster or set_aside) and (urls := os.environ.get(URL_VARIABLE)):
        cluster = [urls]
    if is_local == (cluster is not None):
        raise typer.BadParameter("specify either a data directory or --cluster", param_hint="DATA_DIR")
    if compare_state and (not is_local or set_aside):
        raise typer.BadParameter(
            "requires a data directory and conflicts with --set-aside", param_hint="--compare-state"
        )
    if not is_local and (set_aside or config is not None):
        raise typer.BadParameter("conflicts with --set-aside and --config", param_hint="--cluster")
    if set_aside and as_json:
        raise typer.BadParameter("conflicts with --json", param_hint="--set-aside")
    if set_aside and data_dir is not None and config is not None:
        raise typer.BadParameter("takes either a data directory or --config", param_hint="--set-aside")
    if not is_local:
        raise typer.Exit(print_comparison(operate(cluster, ask), as_json=as_json))
    with sigterm_as_interrupt():  # so that a signal removes the temporary copy of the state
        status = doctor_command.main(
            data_dir, as_json=as_json, aside=set_aside, config=config, compare_state=compare_state
        )
    raise typer.Exit(status)
