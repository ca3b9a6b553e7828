"""``telegraft init``: formats a node's data directory before its first start."""

from pathlib import Path

from telegraft.impl.cli.ownership import advice_for_root, keeping_owner
from telegraft.impl.cli.path_limits import check_path_length
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base
from telegraft.impl.runtime.config import ConfigError, NodeConfig, load_config
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.runtime.output import print_confirmation, report_errors
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import DiskFull, StorageError, StorageFailed
from telegraft.impl.storage.identity import Identity, new_incarnation
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.transport.peer_tls import check_cluster_name


def check_name(config: NodeConfig, *, join: bool) -> None:
    """Raise ``ConfigError`` unless a new data directory may have this cluster name.

    A node that joins without TLS may have any name, because an existing cluster may be older than the rule.
    """
    if not join or config.peer_certificate is not None:
        check_cluster_name(config.cluster)


def format_node(config: NodeConfig, *, join: bool, segment_bytes: int = DEFAULT_LIMITS.segment_bytes) -> str:
    """Format a data directory for an initial member or, with ``join``, for a node to be added later.

    ``segment_bytes`` is the size of the first log segment. Returns a message for the operator. Raises ``StorageError``,
    and ``ConfigError`` for the cluster's name or the directory's path.
    """
    check_name(config, join=join)
    check_path_length(config.data_dir)
    if join:
        owner = Identity(config.cluster, config.node_id, incarnation=new_incarnation())
        base = Base()
        advice = "start it, then add it: telegraft member add --cluster URL-OF-ANY-MEMBER URL-OF-THIS-NODE"
    else:
        owner = Identity(config.cluster, config.node_id)
        base = Base(configuration=initial_configuration(config.voters))
        others = ", ".join(str(voter) for voter in config.voters if voter != config.node_id)
        advice = f"it bootstraps cluster {config.cluster!r} " + (
            f"together with nodes {others}" if others else "alone; to join an existing cluster, format with --join"
        )
    format_directory(RealDisk(), config.data_dir, owner, base, segment_bytes=segment_bytes)
    return f"formatted {config.data_dir} for node {config.node_id}; {advice}"


def main(config_path: Path | None, *, join: bool) -> int:
    """Run ``telegraft init`` and return the exit status."""
    try:
        config = load_config(config_path)
        with keeping_owner(config.data_dir):
            confirmation = format_node(config, join=join)
        print_confirmation(confirmation + advice_for_root(config.data_dir))
    except Exception as raised:
        return report_errors(raised, (ConfigError, StorageError), (StorageFailed, DiskFull))
    return 0
