"""Lists the workloads and checks of released simulators that tested one component, with the tests that do so today."""

from __future__ import annotations

RETIRED: dict[str, tuple[str, ...]] = {
    # requests
    "applier": ("impl/node/replication/tests/test_applier.py",),
    "shared-entries": ("impl/node/requests/tests/test_writes.py",),
    # storage
    "write-ahead-log": ("impl/storage/tests/test_log_model.py",),
    "log-rules": ("impl/storage/tests/test_record_validation.py", "impl/storage/tests/test_torn_write.py"),
    "log-repair": ("impl/storage/tests/test_repair_model.py",),
    "snapshot-store": ("impl/storage/tests/test_snapshot_model.py",),
    "data-directory": ("impl/storage/tests/test_directory_model.py",),
    "real-disk": ("impl/storage/tests/test_disk_model.py", "impl/storage/tests/test_real_disk.py"),
    "log-writer": ("impl/node/disk/tests/test_group_commit.py", "impl/node/disk/tests/test_disk_watchdog.py"),
    "log-reader": ("impl/node/disk/tests/test_log_reader.py",),
    # connections
    "links": ("impl/transport/tests/test_links.py",),
    "peer-streams": ("impl/transport/tests/test_peers.py",),
    "peer-credentials": ("impl/transport/tests/test_peer_credentials.py",),
    "lineages": ("impl/node/membership/tests/test_lineage.py",),
    "addresses": ("impl/node/membership/tests/test_address_book.py",),
    "renewals": ("impl/transport/tls/tests/test_renewal.py",),
    "http-clients": ("impl/http/tests/test_unreliable_clients.py",),
    # snapshots
    "snapshots": ("impl/node/snapshots/tests/test_snapshots.py", "impl/node/backups/tests/test_backups.py"),
    "snapshot-pace": ("impl/node/snapshots/tests/test_snapshots.py",),
    # operations and the upkeep of replicas
    "log-guard": ("impl/node/integrity/tests/test_log_guard.py",),
    "bootstrap": ("impl/chat/node/tests/test_logins.py", "impl/chat/node/tests/test_claims.py"),
    "required-login": ("impl/chat/node/tests/test_logins.py",),
    "restores": ("impl/node/backups/tests/test_restore.py",),
    "health": (
        "impl/node/membership/tests/test_member_health.py",
        "impl/node/membership/tests/test_operator_requests.py",
    ),
    "clocks": ("impl/node/membership/tests/test_cluster_clock.py", "impl/chat/node/tests/test_id_clock.py"),
    "upgrades": ("impl/node/membership/tests/test_member_versions.py", "impl/chat/node/tests/test_version_gate.py"),
    "downloads": ("impl/node/backups/tests/test_backup_download.py", "impl/node/backups/tests/test_backup_file.py"),
    "trace-files": ("impl/node/replication/tests/test_tracing.py",),
    "comparisons": ("impl/node/comparison/tests/test_rounds.py", "impl/node/integrity/tests/test_rebuild.py"),
    "lost-responses": ("impl/chat/node/tests/test_lost_responses.py",),
    "maintenance": (
        "impl/chat/node/tests/test_batches.py",
        "impl/chat/node/tests/test_database_faults.py",
        "impl/chat/node/tests/test_erasure.py",
        "impl/chat/node/tests/test_log_time.py",
        "impl/chat/node/tests/test_plugin_nodes.py",
        "impl/chat/node/tests/test_search_worker.py",
    ),
    # the chat's state
    "chat-rules": ("model_checks/conformance/chat_rules/tests/test_check.py",),
    "ids": ("impl/chat/tests/test_snowflake.py",),
    "state-machines": ("impl/chat/tests/test_replica_model.py",),
    # those with a remainder
    "direct-forwards": ("impl/node/requests/tests/test_request_routing.py",),
    "routes": (
        "impl/api/tests/test_cross_site.py",
        "impl/api/tests/test_openapi.py",
        "impl/api/tests/test_slack.py",
        "impl/api/tests/test_variants.py",
        "impl/api/tests/test_webhooks.py",
        "impl/api/tests/test_websocket.py",
        "impl/chat/tests/test_markdown.py",
    ),
    "logins": ("impl/api/tests/test_logins.py", "impl/api/tests/test_passwords.py"),
    "quotas": ("impl/api/tests/test_costs.py", "impl/api/tests/test_quotas.py"),
}
"""A plan that names one of these still runs its cluster. It is never valid, because it may be a saved failure."""

RETIRED_CHECKS: dict[str, tuple[str, ...]] = {
    # the core and its driver
    "election-timer": ("impl/raft/tests/test_paper.py", "impl/raft/tests/test_quiet_ticks.py"),
    "leader-timer": ("impl/raft/tests/test_paper.py", "impl/raft/tests/test_quiet_ticks.py"),
    "needless-step-down": ("impl/raft/tests/test_paper.py", "impl/node/membership/tests/test_operator_requests.py"),
    "wrong-effect": ("impl/node/replication/tests/test_driver.py", "impl/node/requests/tests/test_reads.py"),
    "wrong-setting": ("impl/node/tests/test_wiring.py",),
    # requests
    "wrong-accounting": ("impl/node/requests/tests/test_writes.py", "impl/node/requests/tests/test_request_routing.py"),
    "wrong-admission": (
        "impl/node/replication/tests/test_admission_control.py",
        "impl/node/requests/tests/test_writes.py",
    ),
    "wrong-sharing": RETIRED["shared-entries"],
    "wrong-retry": ("impl/node/requests/tests/test_request_routing.py", *RETIRED["lost-responses"]),
    "wrong-forward": RETIRED["direct-forwards"],
    "early-query": RETIRED["applier"],
    "state-machine-use": RETIRED["applier"],
    # the API
    "dispatcher": ("impl/chat/subscriptions/tests/test_dispatcher.py",),
    "fast-path": ("impl/api/tests/test_dispatcher.py",),
    "request-cost": ("impl/api/tests/test_costs.py",),
    "markdown": ("impl/chat/tests/test_markdown.py", "impl/api/tests/test_markdown.py"),
    "webhook": ("impl/api/tests/test_webhooks.py", "impl/api/tests/test_slack.py"),
    "websocket": ("impl/api/tests/test_websocket.py",),
    "api-description": ("impl/api/tests/test_openapi.py",),
    "cross-site": ("impl/api/tests/test_cross_site.py",),
    "equal-responses": ("impl/api/tests/test_variants.py", "impl/api/tests/test_logins.py"),
    "login-throttle": RETIRED["logins"],
    # snapshots
    "snapshot-delay": RETIRED["snapshot-pace"],
    "snapshot-alarm": RETIRED["snapshot-pace"],
    "snapshot-statistics": RETIRED["snapshot-pace"],
    "needless-snapshot": RETIRED["snapshot-pace"],
    "compaction": RETIRED["snapshot-pace"],
    "backup": ("impl/node/backups/tests/test_backups.py",),
    # operations
    "wrong-health": RETIRED["health"],
    "wrong-metric": (*RETIRED["health"], "impl/api/tests/test_metrics.py"),
}
"""By property. The replay of a saved failure of one of these is never valid, because nothing looks for it again."""

REMAINDERS = {
    "direct-forwards": "direct-forwarding",
    "routes": "api-routes",
    "logins": "api-logins",
    "quotas": "api-quotas",
}
"""The workload that has the steps of a retired one that concern the whole cluster."""

RETIRED_THEMES = {
    "log": "disk-errors",
    "files": "disk-outages",
    "links": "transfers",
    "handshakes": "transfers",
    "lifecycle": "calm",
    "rules": "tour",
    "replicas": "storm",
}
"""For ``--theme``: the themes that had only retired workloads, each with the closest theme of whole clusters."""


def runnable(workloads: dict[str, int]) -> dict[str, int]:
    """Return a plan's workloads with their steps, leaving out what is retired."""
    renamed = {REMAINDERS.get(name, name): steps for name, steps in workloads.items()}
    return {name: steps for name, steps in renamed.items() if name not in RETIRED}
