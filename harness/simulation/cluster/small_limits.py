"""Lists small values for a node's internal limits, so that a run of a few seconds takes the paths that they guard.

With any combination of these values, a healthy cluster still serves a client that retries.
"""

from collections.abc import Mapping
from dataclasses import replace
from random import Random
from typing import Any

from telegraft.harness.simulation.cluster.machines import SIMULATED_LIMITS
from telegraft.impl.runtime.limits import Limits

HARMLESS: dict[str, tuple[float, ...]] = {
    "max_entries_per_append": (1, 3),
    "max_append_bytes": (1, 300),
    "max_in_flight_appends": (1, 3),
    "max_in_flight_bytes": (1, 500),
    "snapshot_chunk_bytes": (1500, 6000),
    "max_log_memory_bytes": (1, 1500, 4000),
    "retry_pause_s": (0.01, 0.05),
    "min_watched_deadlines": (1, 4),
    "max_unapplied_entries": (1, 3),
    "max_unapplied_bytes": (1, 300),
    "max_chunk_window_bytes": (64 * 1024,),
    "paced_upload_bytes_per_s": (1024 * 1024,),
    "max_group_bytes": (1, 200),
    "max_inbox": (1, 4),
    "max_apply_entries": (1, 3),
    "max_apply_bytes": (1, 200),
    "max_inline_entries": (0, 1),
    "max_batch_delay_s": (0.001, 0.5),  # the longer time makes larger batches
    "commit_entries": (1, 5),
    "commit_period_s": (0.02, 3.0),  # the longer time leaves more to roll back
    "max_turn_queries": (1, 2),
    "max_items_in_place": (0, 3),
    "max_scanned_in_place": (0,),
    "max_query_instructions": (400, 1500),
    "segment_bytes": (1024, 4096),
    "snapshot_block_bytes": (700, 4000),
    "snapshot_pause_s": (0.05, 0.3),
    "max_erase_s": (4.0,),
    "max_queued_chunks": (1,),
    "transfer_active_s": (0.1, 0.5),
    "transfer_stalled_s": (0.2, 1.0),
    "comparison_period_s": (2.0,),
    "startup_check_bytes": (1024 * 1024,),
    "max_compared_file_bytes": (0,),
    "log_time_check_s": (30.0,),
    "step_units": (1, 4),
    "max_cached_members": (1, 5),
    "max_cached_page_characters": (1, 5000),
    "max_cached_positions": (1, 4),
    "max_cached_sessions": (1, 2),
    "max_buffered_responses": (1, 3),
    "max_buffered_bytes": (1, 300),
    "checkpoint_bytes": (1, 128 * 1024),
    "max_wal_bytes": (1, 256 * 1024),
    "purge_step_chunks": (1,),
    "scrub_step_pages": (20,),
    "search_index_period_s": (0.1, 0.4),
    "search_index_batch": (3, 10),
    "search_index_bytes": (300,),
    "search_window_messages": (1, 5),
    "search_page_time_s": (0.0,),
    "recent_bytes": (1, 1500, 6000),
    "dispatch_batch": (1, 2),
    "fan_out_batch": (1, 3),
    "catch_up_rows": (2, 10),
    "catch_up_chats": (1, 2),
    "wake_batch": (1,),
    "session_recheck_s": (1.5,),  # a subscriber that is checked in every round of presence may miss them all
    "queue_events": (0, 1, 3),
    "read_events": (2, 5),
    "skip_events": (4, 10),
    "stream_keep_alive_s": (0.5,),
    "encode_batch": (1, 2),
    "backup_piece_bytes": (1500, 6000),
    "max_entry_cost": (1, 3),
    "token_cache_ttl_s": (0.05, 1.0),
    "token_cache_size": (1, 2),
    "keep_alive_max_requests": (1, 5),
}
"""The limits that change only how a request is served."""

REFUSING: dict[str, tuple[float, ...]] = {
    "max_uncommitted_entries": (2, 6),
    "max_uncommitted_bytes": (1, 500),
    "max_pending_reads": (1, 2),
    "request_timeout_s": (0.6, 1.5),
    "max_open_requests": (4, 12),
    "long_wait_s": (0.005, 0.2),
    "max_wait_s": (0.03, 0.3),
    "peer_queue_bytes": (200, 400, 2000),
    "snapshot_wal_bytes": (0,),
    "search_max_backlog": (0, 5),
    "leaderless_s": (0.5,),
    "max_cost_in_flight": (1, 10),
    "read_cost_per_s": (500,),
    "connections_max": (6, 9),  # more than the subscribers, whose long polls can hold a slot each
    "address_connections_max": (5,),
    "streams_max": (12,),
    "address_streams_max": (8,),
    "refusals_max": (1, 2),  # only a waiting connection evicts an idle one, so 0 would lock clients out
    "head_max_bytes": (8192,),
    "backlog": (16,),
    "keep_alive_timeout_s": (0.3, 2.0),
    "send_timeout_s": (1.5,),
    "graceful_timeout_s": (0.0, 0.1),
    "disk_check_s": (0.1,),
}
"""The limits at which a correct node refuses a request, lets it time out, or closes a connection."""

SMALL_VALUES = HARMLESS | REFUSING


def draw_limits(random: Random, *, is_calm: bool) -> dict[str, float]:
    """Return small values for none, about a quarter or about half of a node's internal limits.

    If ``is_calm``, only limits that cannot make a request fail are chosen.
    """
    share = random.choice((0.0, 0.25, 0.5))
    table = HARMLESS if is_calm else SMALL_VALUES
    limits = {}
    for name, values in table.items():
        if random.random() < share:
            limits[name] = random.choice(values)
    return limits


def limits_of(changed: Mapping[str, float]) -> Limits:
    """Return ``SIMULATED_LIMITS`` with the ``changed`` values. Raises ``ValueError`` for an unknown name."""
    if unknown := sorted(changed.keys() - SMALL_VALUES.keys()):
        raise ValueError(
            f"the plan sets unknown limits: {', '.join(unknown)}. Use fields of {Limits.__module__}.Limits"
        )

    values: dict[str, Any] = {}
    for name, value in changed.items():
        number_type = type(getattr(SIMULATED_LIMITS, name))  # a plan's file may have 1 for 1.0, or the reverse
        values[name] = number_type(value)
    return replace(SIMULATED_LIMITS, **values)
