"""Defines the internal limits of a node: the sizes of its queues, caches and batches, and the timeouts of rare paths.

A short run never reaches the defaults, so simulations shrink them. No limit changes the replicated state or the reply
to a command: those that do belong to the rules (``telegraft.impl.chat.rules``), and those on input to
``telegraft.impl.http.limits``.
"""

import math
from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True, slots=True)
class Limits:
    """The internal limits of one node. The defaults are those of production, and operators cannot change them."""

    # --- the Raft core (copied into its ``Settings``) -----------------------------------------------------------------

    max_entries_per_append: int = 256
    """Bounds one message: a follower that is far behind gets many messages, each acknowledged separately."""
    max_append_bytes: int = 512 * 1024
    """Bounds the payload of one message; a single larger entry is still sent, alone."""
    max_in_flight_appends: int = 512
    """Appends sent and not yet answered, per follower. Each write may have its own, for a whole round trip."""
    max_in_flight_bytes: int = 8 * 1024 * 1024
    """The largest window of appends or snapshot chunks (``telegraft.impl.raft.window``): 330 Mbit/s at 200 ms."""
    max_uncommitted_entries: int = 4096
    """Back-pressure: proposals are refused, certainly not done, while this many wait for commitment or for the leader's
    own disk (a quorum may commit without that disk). A member that lacks more writes than this is catching up."""
    max_uncommitted_bytes: int = 32 * 1024 * 1024
    """The same in payload bytes. A single larger proposal is still accepted when nothing else waits."""
    max_pending_reads: int = 4096
    """Back-pressure: reads are refused while this many wait for a confirmation of leadership."""
    snapshot_chunk_bytes: int = 1024 * 1024
    """The largest chunk of a snapshot. Slow links get smaller ones."""
    max_log_memory_bytes: int = 16 * 1024 * 1024
    """The memory for committed entries: seconds of writes at full speed. A member or a state machine that is further
    behind gets its entries from disk."""

    # --- requests and admission control -------------------------------------------------------------------------------

    request_timeout_s: float = 4.0
    """The timeout for one command. It spans several elections, so a request survives a leader change, and is below the
    5 s timeout of common HTTP clients, so they see the response."""
    retry_pause_s: float = 0.02
    """Time between the attempts of a request: within two ticks a node may learn of a new leader."""
    max_open_requests: int = 8192
    """Limit on concurrent requests per node, counting each message of a batch; enough for 64 clients with 100 each. A
    request holds a few hundred bytes and at most one task. Excess requests are rejected."""
    min_watched_deadlines: int = 1024
    """Minimum size of the heap of deadlines before finished requests are pruned. The threshold grows to twice the live
    entries plus this."""
    max_unapplied_entries: int = 1024
    """Limit on unapplied entries in the leader's log: about 0.2 s of work, enough to keep disk, network and CPU busy.
    An entry that several requests share counts once for each."""
    max_unapplied_bytes: int = 512 * 1024
    """Limit on the payload of unapplied entries, which may each hold many messages."""
    long_wait_s: float = 1.0
    """New writes are rejected once the oldest queued write has waited this long. Enough for 64 clients that send 100
    messages each at the same moment."""
    max_wait_s: float = 1.5
    """A queued write is rejected after this long. Below the client library's timeout of 2 s per attempt."""
    max_chunk_window_bytes: int = 2 * 1024 * 1024
    """The most that a node's window for uploads grows to (``impl/chat/chunk_window.py``): 40 Mbit/s for 0.4 s."""
    paced_upload_bytes_per_s: int = 1536 * 1024
    """The rate of all uploads together while the leader has other requests (``impl/chat/node/chunk_writes.py``)."""
    max_group_bytes: int = 2 * 1024 * 1024
    """Payload limit per proposal and per group commit: enough to share an fsync, well below the log's frame limit."""
    max_inbox: int = 4096
    """Queued peer messages before backpressure applies; more than all replication windows of a small cluster."""
    peer_queue_bytes: int = 12 * 1024 * 1024
    """The send queue limit per peer: more than a full window of appends. Beyond this, dropping a message is better than
    delaying it. A single larger message is still queued, alone."""

    # --- applying entries ---------------------------------------------------------------------------------------------

    max_apply_entries: int = 64
    """Writes per batch, and per shared entry: a few milliseconds of work. Other tasks run between batches."""
    max_apply_bytes: int = 32 * 1024
    """Payload per batch, and per shared entry. A batch always has at least one entry."""
    max_inline_entries: int = 4
    """Entries that ``Applier.take`` applies inline to save a task wake-up. Kept small because it blocks the core."""
    max_batch_delay_s: float = 0.05
    """Batching delay for entries that no local request waits for; shorter than the heartbeat interval. Batching cuts
    the cost per entry to a third and leaves a follower free to respond to its leader."""
    commit_entries: int = 4096
    """Writes per transaction: enough to amortize the commit, which writes a few index pages for each active chat."""
    disk_check_s: float = 1.0
    """The interval at which a node checks that its disk responds and its files exist."""
    commit_period_s: float = 0.5
    """Maximum time that a transaction stays open."""
    max_turn_queries: int = 32
    """Short queries that the applier answers between two batches of entries. It also answers one long query."""
    max_items_in_place: int = 256
    """The most items in a query result that is computed on the event loop: a full page, 1 to 3 ms. On the worker it
    would hold the state machine many times as long, because each row has to win back the GIL."""
    max_scanned_in_place: int = 1000
    """The most messages that such a query may scan, if a budget of instructions bounds it instead."""
    max_query_instructions: int = 30_000
    """SQLite instructions, about 3 ms, after which a list is read on a thread instead of holding the state machine."""

    # --- the log and snapshots ----------------------------------------------------------------------------------------

    segment_bytes: int = 16 * 1024 * 1024
    """The size of a new log segment. Small enough that creating one stalls the log for only milliseconds and space is
    freed in small steps; large enough that its two extra syncs are negligible."""
    snapshot_block_bytes: int = 256 * 1024
    """The payload of one checksummed block of a new snapshot. The file format allows no more than this default."""
    snapshot_pause_s: float = 10.0
    """Time before the next attempt after a snapshot could not be taken."""
    max_erase_s: float = math.inf
    """Upper bound on the time that the option ``erase_hours`` allows."""
    max_queued_chunks: int = 8
    """Limit on received chunks that wait for the disk. A sender has no more in flight, so it must not exceed that
    of an earlier release."""
    transfer_active_s: float = 5.0
    """A transfer counts as active for this long after its last chunk request. Lost chunks are retried sooner."""
    transfer_stalled_s: float = 30.0
    """A transfer counts as stalled after this long without progress. A chunk takes less on the slowest usable link."""

    comparison_period_s: float = 5.0
    """The shortest time between two periodic comparisons of the replicas' states. Larger states wait longer."""

    # --- the chat's database ------------------------------------------------------------------------------------------

    startup_check_bytes: int = 16 * 1024 * 1024
    """The largest database that a starting node compares, and half the longest log since the snapshot: seconds of work.
    The bytes of files do not count. A sole voter compares a larger one while it serves. 0 turns both checks off."""
    max_compared_file_bytes: int = 4 * 1024 * 1024
    """With more bytes in files, periodic comparisons are abridged, and verify only a sample of them each time."""
    log_time_check_s: float = 600.0
    """The interval at which the leader checks how long the log has been idle."""
    step_units: int = 250
    """The work of one entry of a large deletion (``impl/chat/rules/steps.py``): a few milliseconds. The leader writes
    it into the entry, so replicas need not agree on it."""
    max_cached_members: int = 100_000
    """The limit on cached memberships and chat lengths: about 20 MB. A full cache is cleared."""
    max_cached_page_characters: int = 8_000_000
    """The limit on characters in cached messages and users, plus ``MESSAGE_CHARACTERS`` each: 8 to 32 MB."""
    max_cached_positions: int = 10_000
    """The limit on cached read markers and messages that writes have referred to: about 3 MB."""
    max_cached_sessions: int = 20_000
    """The limit on cached sessions: about 10 MB."""
    max_buffered_responses: int = 200
    """The limit on buffered responses, with their messages, and read markers. Writing them takes 2 to 6 ms."""
    max_buffered_bytes: int = 32 * 1024
    """The limit on the payload of the buffered entries, which matters for long messages."""
    checkpoint_bytes: int = 4 * 1024 * 1024
    """The -wal size that triggers a checkpoint: SQLite's default of 1000 pages."""
    max_wal_bytes: int = 128 * 1024 * 1024
    """The -wal size at which the state machine blocks until a checkpoint has copied everything."""
    snapshot_wal_bytes: int = 256 * 1024 * 1024
    """The size limit of the -wal file while a snapshot is open, unless the database is larger: roughly what is written
    while the database is read. The limit doubles after each abandoned snapshot until one completes, because the log
    cannot be compacted otherwise. It never exceeds the free disk space, which the database may need to absorb the -wal
    file."""
    scrub_step_pages: int = 2048
    """The pages whose unused space one step of an erasure clears while entries wait: two checkpoints' worth."""
    purge_step_chunks: int = 16
    """The chunks of deleted files that one step of a purge overwrites while entries wait: a few milliseconds."""
    search_index_period_s: float = 2.0
    """How long committed messages wait to be indexed for search together. A search indexes them at once."""
    search_index_batch: int = 10_000
    """The number of messages indexed per step: about 0.1 s."""
    search_index_bytes: int = 1024 * 1024
    """The amount of text after which a step reads no more messages. Texts that are not ASCII count many times."""
    search_max_backlog: int = 100_000
    """A search is refused if more messages than this remain to be indexed: about a second of work."""
    search_window_messages: int = 20_000
    """The number of messages in a search window, which takes a few milliseconds to search for any combination of
    words."""
    search_page_time_s: float = 0.2
    """The time limit for one page of search results, which may then be incomplete."""

    # --- subscriptions ------------------------------------------------------------------------------------------------

    recent_bytes: int = 16 * 1024 * 1024
    """Memory budget for recent messages: a few seconds on a busy node."""
    dispatch_batch: int = 32
    """Changes dispatched before their subscribers are woken, so that one write to a client carries several."""
    fan_out_batch: int = 1000
    """Deliveries to a subscriber, or updates of the chats that it follows, per step: about 1 ms."""
    catch_up_rows: int = 1000
    """Messages that one step of a catch-up scans, and chats that it lists: about 1 ms each."""
    catch_up_chats: int = 100
    """Chats that one step of a catch-up searches: 3 ms if all are long and have unread messages."""
    wake_batch: int = 64
    """Subscribers woken per step. Writing to one takes about 20 us."""
    leaderless_s: float = 3.0
    """Time without a leader after which subscriptions are ended: several elections."""
    session_recheck_s: float = 3600.0
    """Interval at which a subscriber's session is checked for expiry."""
    queue_events: int = 1024
    """Queue capacity of a live subscriber: more than clients send in one request. Each item is only a reference."""
    read_events: int = 100
    """The most messages that one ``Subscriber.read`` returns."""
    skip_events: int = 1000
    """Messages that a subscriber with ``skips`` catches up on before it gets a gap: about what a person would
    scroll."""
    stream_keep_alive_s: float = 10.0
    """A subscriber's keep-alive interval. Proxies close idle connections after 60 s, and clients need to detect a dead
    node quickly."""

    # --- HTTP ---------------------------------------------------------------------------------------------------------

    encode_batch: int = 250
    """Items of a complete list that are encoded per step: about 2 ms."""
    backup_piece_bytes: int = 256 * 1024
    """The part of a snapshot that a download reads and sends at a time."""
    max_cost_in_flight: int = 128
    """The weight of a client's writes, or reads, in progress at which its next ones wait: 5 to 10 ms of work."""
    max_entry_cost: int = 100
    """The cost of the messages that share a log entry. It is below ``max_cost_in_flight``, so that a client can have
    two entries on their way."""
    read_cost_per_s: int = 8000
    """A client's rate limit for reads: thousands of small pages, or 8 MB, per second."""
    token_cache_ttl_s: float = 15 * 60.0
    """The time after which a cached token is looked up again."""
    token_cache_size: int = 10_000
    """The size of the token cache. Each entry takes about a kilobyte."""
    keep_alive_max_requests: int = 100_000
    """Requests per connection before the client must reconnect, which lets a load balancer rebalance."""
    connections_max: int = 1024
    """The maximum number of open connections. Each takes a file descriptor; with the node's own, these are somewhat
    more than the soft limit of 1,024 of most systems."""
    address_connections_max: int = 512
    """The maximum number of open connections per client address: half of the total, since the clients behind a proxy,
    or a load test on this machine, share an address."""
    streams_max: int = 10_240
    """Concurrent stream subscribers, in addition to other connections. An idle one takes about 20 KB."""
    address_streams_max: int = 5_120
    """The maximum number of streams per client address: half of the total, as for connections."""
    refusals_max: int = 64
    """New connections that may be waiting for a slot or receiving a 503. Further ones are closed without a response."""
    head_max_bytes: int = 16 * 1024
    """The maximum size of the request line and headers, as in common servers."""
    backlog: int = 1024
    """Connections that the kernel queues while the node is busy: after a failure all clients of a cluster reconnect at
    once."""
    keep_alive_timeout_s: float = 30.0
    """The timeout for an idle connection or an incomplete request head. It exceeds clients' idle timeouts, so the
    client closes first and never sends on a closed connection."""
    send_timeout_s: float = 10.0
    """How long a client may take to read ``SEND_PIECE_BYTES`` of a response."""
    graceful_timeout_s: float = 5.0
    """The grace period for running requests at shutdown: longer than the request timeout."""


DEFAULT_LIMITS = Limits()
