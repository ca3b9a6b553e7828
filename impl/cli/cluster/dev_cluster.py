"""``telegraft cluster up``: runs and supervises a local development cluster, one process per node.

By default, a node that exits is restarted after ``RESTART_PAUSE_S``, long enough to watch the others continue without
it. A startup failure is reported once, and a node whose port is in use waits for it. Only the initial members are
supervised, even after their removal from the cluster; the operator runs any nodes added later. ``dev_cluster_layout``
creates the directories.
"""

import json
import os
import shlex
import signal
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import trio

from telegraft.impl.cli.cluster.dev_cluster_layout import (
    CERTIFICATES,
    ClusterError,
    bootstrap,
    enable_push,
    ephemeral_port_warning,
    initial_members,
    lost_data_advice,
    node_folder,
    port_in_use,
    resume,
    trust_user_header,
)
from telegraft.impl.cli.connection_hints import ConnectionHints
from telegraft.impl.cli.options import URL_VARIABLE
from telegraft.impl.cli.ownership import keeping_owner
from telegraft.impl.runtime.config import ConfigError, NodeConfig
from telegraft.impl.runtime.output import ERROR_PREFIX, OUT, report_errors
from telegraft.impl.runtime.processes.supervisor import spawn, terminate, wait_for_exit
from telegraft.impl.storage.errors import StorageError

DEFAULT_HTTP_PORT = 8101
DEFAULT_PEER_PORT = 9101

RESTART_PAUSE_S = 3.0
PORT_PAUSE_MIN_S = 0.5
PORT_PAUSE_MAX_S = 8.0
"""The maximum delay between checks of a busy port. A minute of TIME-WAIT takes a dozen checks."""

STOP_TIMEOUT_S = 10.0
"""The grace period between SIGTERM and SIGKILL. A killed node recovers from its log."""

TRACE = "trace.jsonl"
"""The file in a node's directory that ``--trace`` writes."""

POLL_S = 0.05
"""The polling interval for node processes."""


def node_command(config: Path) -> list[str]:
    """Return the command line that runs a node until this process exits. Python's ``-P`` option prevents modules in the
    current directory from shadowing ours."""
    command = [sys.executable, "-P", "-m", "telegraft.impl", "node", "--config", str(config)]
    return [*command, "--end-with-parent", "--parent-id", str(os.getpid())]


async def _keep_running(
    node_id: int,
    configs: Mapping[int, NodeConfig],
    folder: Path,
    hints: ConnectionHints,
    *,
    restart: bool,
    trace: bool,
) -> None:
    """Run one node's process, restarting it if ``restart`` is set. Return once it will not be started again."""
    worked = False
    reported = ""  # the last reported exit reason; cleared when the node becomes ready
    config_file = folder / "node.toml"
    log = folder / "node.log"
    start_command = f"telegraft node --config {shlex.quote(str(config_file))}"
    environment = {**os.environ, "TELEGRAFT_TRACE_FILE": str((folder / TRACE).resolve())} if trace else None

    while True:
        await _until_ports_are_free(configs[node_id], hints)
        log_begins = log.stat().st_size if log.exists() else 0
        process = spawn(node_command(config_file), log, pipe_stdout=True, environment=environment)
        try:
            assert process.stdout is not None
            async with trio.lowlevel.FdStream(os.dup(process.stdout.fileno())) as stdout:
                line = await _first_line(stdout)
            process.stdout.close()
            if line:
                worked = True
                reported = ""
                ready = json.loads(line)
                scheme = "http" if configs[node_id].http_certificate is None else "https"
                OUT.write_line(f"node {node_id}  {scheme}://{ready['http']}  pid {ready['pid']}")
                hints.tried(node_id, is_up=True)
            await wait_for_exit([process], POLL_S)
        except BaseException:
            with trio.CancelScope(shield=True):
                await terminate([process], STOP_TIMEOUT_S)
            raise

        status = process.returncode or 0
        how = _describe_exit(status)
        if status > 0 or (status == 0 and not worked):
            why = lost_data_advice(node_id, configs) or _exit_reason(log, log_begins)
            if why != reported:
                OUT.write_line(f"node {node_id}  {'exited' if worked else 'cannot be started'}: {why}")
                hints.tried(node_id, is_up=False)
            if not worked and why == reported:  # the same startup failure twice: give up
                OUT.write_line(f"node {node_id}  stays down; once that is fixed, start it with: {start_command}")
                return
            if why == reported and restart:
                await trio.sleep(RESTART_PAUSE_S)
                continue
            reported = why

        if not restart:
            OUT.write_line(f"node {node_id}  {how}; start it again with: {start_command}")
            return
        OUT.write_line(f"node {node_id}  {how}; restarts in {RESTART_PAUSE_S:g} s")
        await trio.sleep(RESTART_PAUSE_S)


def _describe_exit(status: int) -> str:
    return f"killed by {signal.Signals(-status).name}" if status < 0 else f"exited with status {status}"


async def _until_ports_are_free(config: NodeConfig, hints: ConnectionHints) -> None:
    """Wait until the node's ports are free, and print what occupies them whenever that changes."""
    reported = ""
    pause_s = PORT_PAUSE_MIN_S
    while why := port_in_use(config):
        if why != reported:
            OUT.write_line(f"node {config.node_id}  is waiting for a port: {why}")
            hints.tried(config.node_id, is_up=False)
        reported = why
        await trio.sleep(pause_s)
        pause_s = min(2 * pause_s, PORT_PAUSE_MAX_S)


async def _first_line(stdout: trio.abc.ReceiveStream) -> bytes:
    line = b""
    async for data in stdout:
        line += data
        if b"\n" in line:
            return line.partition(b"\n")[0]
    return b""


def _exit_reason(log: Path, begin: int) -> str:
    """Extract a node's exit reason from its log, starting at byte offset ``begin``."""
    for line in reversed(log.read_bytes()[begin:].decode("utf-8", "replace").strip().splitlines()):
        if line.startswith(ERROR_PREFIX):
            return line.removeprefix(ERROR_PREFIX)
    return f"it exited unexpectedly, see {log}"


def _check_resumed(configs: Mapping[int, NodeConfig], data_dir: Path, *, tls: bool, state_machine: Path | None) -> None:
    """Raise ``ClusterError`` if an option for new clusters disagrees with the existing one."""
    if tls and any(config.http_certificate is None for config in configs.values()):
        raise ClusterError(
            f"--tls is for a new cluster, and the one in {data_dir} has no certificates: use another --data-dir, or "
            "create certificates and set them in every node.toml (see `telegraft manual operations/encryption`)"
        )
    if state_machine is not None and any(config.state_machine != state_machine for config in configs.values()):
        raise ClusterError(
            f"--state-machine is for a new cluster, and the one in {data_dir} has another, or none: use another "
            "--data-dir, or change `state_machine` in every node.toml"
        )


async def run(
    nodes: int,
    data_dir: Path,
    http_port: int | None,
    peer_port: int | None,
    *,
    restart: bool,
    trace: bool = False,
    tls: bool = False,
    state_machine: Path | None = None,
    push: str | None = None,
) -> None:
    """Create or resume a local cluster and supervise it until SIGTERM or SIGINT. A port of None means the default."""
    if not initial_members(data_dir):
        ports = http_port or DEFAULT_HTTP_PORT, peer_port or DEFAULT_PEER_PORT
        bootstrap(data_dir, nodes, *ports, tls=tls, state_machine=state_machine)
    configs = resume(data_dir, nodes, http_port, peer_port)
    _check_resumed(configs, data_dir, tls=tls, state_machine=state_machine)
    trust_user_header(data_dir, configs)
    if push is not None:
        enable_push(data_dir, configs, push)

    OUT.write_line(f"{nodes} nodes, data in {data_dir}; Ctrl-C stops them")
    if tls:
        url = next(iter(configs.values())).url
        authority = (data_dir / CERTIFICATES / "ca.pem").resolve()
        export = f"export {URL_VARIABLE}={shlex.quote(url)} TELEGRAFT_CA={shlex.quote(str(authority))}"
        OUT.write_line(f"for commands and clients: {export}")
        OUT.write_line("browsers warn about the nodes' certificates until they trust that CA")
    if warning := ephemeral_port_warning(configs):
        OUT.write_line(warning)

    urls = {node_id: config.url for node_id, config in configs.items()}
    hints = ConnectionHints(urls, has_program=any(config.state_machine for config in configs.values()))
    # Keep the receiver open throughout, so that a second signal cannot interrupt shutdown and leave nodes running.
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with trio.open_nursery() as nursery:

            async def stop_on_signal() -> None:
                await anext(aiter(signals))
                OUT.write_line("stopping")
                nursery.cancel_scope.cancel()

            nursery.start_soon(stop_on_signal)
            async with trio.open_nursery() as supervisors:
                for node_id in configs:
                    folder = node_folder(data_dir, node_id)
                    if why := lost_data_advice(node_id, configs):
                        OUT.write_line(f"node {node_id}  cannot be started: {why}")
                        hints.tried(node_id, is_up=False)
                    else:
                        supervisors.start_soon(
                            partial(_keep_running, node_id, configs, folder, hints, restart=restart, trace=trace)
                        )
            raise ClusterError("no node is running")


def main(nodes: int, data_dir: Path, http_port: int | None, peer_port: int | None, **options: Any) -> int:
    """Run ``telegraft cluster up`` and return the exit status."""
    try:
        with keeping_owner(data_dir):
            trio.run(partial(run, nodes, data_dir, http_port, peer_port, **options))
    except Exception as raised:
        return report_errors(raised, (ClusterError, ConfigError, StorageError, OSError), ())
    return 0
