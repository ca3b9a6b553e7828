# Alerts for Telegraft. Each cluster is one job, with "telegraft" in its name. See `telegraft manual operations/monitoring`.
# After a change: promtool test rules alerts_test.yml
groups:
  - name: telegraft
    rules:
      - alert: TelegraftNodeDown
        expr: up{job=~".*telegraft.*"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} is down
          description: >-
            Prometheus cannot scrape the node. Check its process and log; if it runs, see the error on Prometheus's
            Targets page. Run `telegraft cluster health`.

      - alert: TelegraftNodeRestarting
        expr: changes(process_start_time_seconds{job=~".*telegraft.*"}[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} keeps restarting
          description: It restarted three times or more in 30 minutes. Read its log, and check its memory limit.

      - alert: TelegraftNodeFlapping
        expr: changes(up{job=~".*telegraft.*"}[15m]) > 6
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} is often unreachable for a moment
          description: Look for crashes, paused processes or a bad link.

      - alert: TelegraftMemberUnreachable
        expr: max by (job, peer) (telegraft_server_member_is_reachable) == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: The leader of {{ $labels.job }} cannot reach node {{ $labels.peer }}
          description: >-
            The cluster tolerates fewer failures. Start the node, repair the network between the nodes, or replace the
            node (see `telegraft manual operations/operating`).

      - alert: TelegraftQuorumLost
        expr: max by (job) (telegraft_server_has_leader or 0 * up{job=~".*telegraft.*"}) == 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader and accepts no writes"
          description: >-
            No scraped node knows a leader. Start or reconnect a majority of the voters. If a majority is lost for
            good, follow `telegraft manual operations/recovery`.

      - alert: TelegraftNodeWithoutLeader
        expr: telegraft_server_has_leader == 0 and on (job) max by (job) (telegraft_server_has_leader) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} knows no leader, but others do
          description: The node is cut off from its peers, or is not a member. Read its /readyz and its log.

      - alert: TelegraftNotScraped
        expr: absent(up{job=~".*telegraft.*"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Prometheus has no Telegraft targets
          description: >-
            No other Telegraft alert can fire. Check the service discovery, and that the name of the job contains
            "telegraft".

      - alert: TelegraftFrequentLeaderChanges
        expr: max by (job) (increase(telegraft_server_leader_changes_seen_total[15m])) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The leader of {{ $labels.job }} changes often
          description: Look for slow disks, paused processes or a bad link, or raise election_ticks.

      - alert: TelegraftMemberLagging
        expr: max by (job, peer) (telegraft_server_member_is_lagging) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.peer }} of {{ $labels.job }} does not keep up with the log
          description: >-
            A lagging member adds no fault tolerance. Check its disk, CPU and network, and watch `telegraft member
            list`.

      - alert: TelegraftMemberLostEntries
        expr: max by (job, peer) (telegraft_server_member_has_lost_entries) == 1
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.peer }} of {{ $labels.job }} has lost acknowledged entries
          description: >-
            Its data directory was rolled back, or its disk ignores syncs. If that recurs after its repair, replace the node.

      - alert: TelegraftNodeSuperseded
        expr: telegraft_server_is_superseded == 1
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} runs on a replaced data directory
          description: The cluster ignores this process. Stop it.

      - alert: TelegraftPeerRefused
        # A refused process has no leader, and may itself refuse the members: its counters are ignored.
        expr: >-
          max by (job, peer) (increase(telegraft_network_refused_streams_total[2m])
          and on (job, instance) telegraft_server_has_leader == 1) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} refuses a process that claims to be node {{ $labels.peer }}"
          description: >-
            Its data directory is not the one that the cluster knows, or its version is older than 0.11.0. The log of the
            other nodes says which. Stop that process, and replace or upgrade the node
            (see `telegraft manual operations/operating`).

      - alert: TelegraftAlarm
        # The series exists only while the alarm is active. The range bridges the gaps of one that recurs.
        expr: max_over_time(telegraft_server_alarm[30s]) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Telegraft node {{ $labels.instance }} has the alarm {{ $labels.alarm }}
          description: Run `telegraft cluster health`, which says what happened and what to do (see `telegraft manual operations/recovery`).

      - alert: TelegraftStateNotCompared
        expr: >-
          max by (job, instance) (telegraft_server_state_comparison_age_seconds /
          telegraft_server_state_comparison_interval_seconds > 2 or
          telegraft_server_state_comparison_result{result="unconfirmed"} == 1)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The state of Telegraft node {{ $labels.instance }} is not confirmed by its peers
          description: Damage could go unnoticed. Run `telegraft cluster compare`, and finish any rolling upgrade.

      - alert: TelegraftStateRebuilt
        expr: increase(telegraft_server_state_rebuilds_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} rebuilt a diverged state
          description: The node has repaired itself. Check its disk and its memory.

      - alert: TelegraftDiskFull
        expr: telegraft_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of Telegraft node {{ $labels.instance }} is full
          description: The node stores no writes. Free some space (see `telegraft manual operations/recovery`); it then resumes by itself.

      - alert: TelegraftSlowDisk
        expr: histogram_quantile(0.99, rate(telegraft_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.128
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Log syncs are slow on Telegraft node {{ $labels.instance }}
          description: >-
            More than 1% of the syncs take over 128 ms, which delays writes and can cause elections. Use a faster or
            less busy disk.

      - alert: TelegraftSlowWrites
        expr: >-
          rate(telegraft_server_write_duration_seconds_sum[5m]) /
          rate(telegraft_server_write_duration_seconds_count[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Writes are slow on the Telegraft leader {{ $labels.instance }}
          description: >-
            A write takes over 0.5 s on average. Check the load, the disks of all voters, and the network.

      - alert: TelegraftSnapshotsFailing
        expr: >-
          increase(telegraft_server_snapshots_failed_total[30m]) > 0 unless
          increase(telegraft_server_snapshots_taken_total[30m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Snapshots fail on Telegraft node {{ $labels.instance }}
          description: The log grows until one succeeds. Check the free disk space and the node's log.

      - alert: TelegraftSnapshotLost
        expr: increase(telegraft_server_snapshots_lost_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} found a snapshot damaged or deleted
          description: The node replaces it by itself. Check the disk, and that no other program deletes its files.

      - alert: TelegraftSearchBacklog
        expr: telegraft_server_search_backlog > 100000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Searches get 503 on Telegraft node {{ $labels.instance }}
          description: The search index is too far behind. Check the node's CPU and free disk space.

      - alert: TelegraftFileQuotaNearLimit
        # A low disk can reduce the effective quota to 0.
        expr: >-
          count by (job) (
            telegraft_server_file_used_bytes >= 0.9 * telegraft_server_file_effective_quota_bytes
            and telegraft_server_file_quota_bytes > 0
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Telegraft cluster {{ $labels.job }} has used over 90% of its quota for files
          description: >-
            Once it is full, new files are refused. Remove old files, raise `file_quota_mib`, or enlarge a low disk
            (see `telegraft manual chat/files`).

      - alert: TelegraftCertificateExpiresSoon
        expr: telegraft_server_certificate_remaining_seconds < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: A certificate of Telegraft node {{ $labels.instance }} expires within 30 days
          description: Renew it (see `telegraft manual operations/encryption`).

      - alert: TelegraftCertificateExpiresVerySoon
        expr: telegraft_server_certificate_remaining_seconds < 7 * 86400
        labels: {severity: critical}
        annotations:
          summary: A certificate of Telegraft node {{ $labels.instance }} expires within 7 days, or has expired
          description: Peers and clients reject an expired certificate. Renew it now (see `telegraft manual operations/encryption`).

      - alert: TelegraftWritesRefused
        expr: rate(telegraft_server_writes_refused_total[1m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} keeps refusing writes
          description: >-
            The leader is overloaded or cannot commit. Check the apply backlog and the disks, or lower
            user_writes_per_s.

      - alert: TelegraftApplyBacklog
        expr: telegraft_server_apply_backlog > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} applies entries too slowly
          description: Reads on this node wait for the backlog. Check its CPU, its disk and its state machine.

      - alert: TelegraftProposalsFailing
        expr: rate(telegraft_server_proposals_failed_total[1m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Requests keep failing on Telegraft node {{ $labels.instance }}
          description: They end as not done or unknown. Run `telegraft cluster health`, and check the load.

      - alert: TelegraftServerErrors
        # One unready node fails its readiness checks with 503 while users go elsewhere, so for 503 the median counts.
        expr: >-
          quantile by (job) (0.5,
          1 - sum by (job, instance) (rate(telegraft_http_requests_total{status!~"5.."}[5m]))
          / sum by (job, instance) (rate(telegraft_http_requests_total[5m]))) > 0.05
          or
          sum by (job) (rate(telegraft_http_requests_total{status=~"5..",status!="503"}[5m]))
          / sum by (job) (rate(telegraft_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} answers over 5% of the requests with a server error"
          description: Run `telegraft cluster health`, and read the nodes' logs.

      - alert: TelegraftNodeErrors
        expr: >-
          sum by (job, instance) (rate(telegraft_http_requests_total{status=~"5.."}[5m])) / sum by (job, instance)
          (rate(telegraft_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} is unready or answers with server errors
          description: >-
            Over 5% of its responses are 5xx, including failed readiness checks. Read its /readyz and its log.

      - alert: TelegraftConnectionsNearLimit
        expr: telegraft_http_open_connections / telegraft_http_max_connections > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} is near its connection limit
          description: >-
            At the limit, it evicts idle connections and then refuses new ones. Spread the clients over more nodes.

      - alert: TelegraftAddressNearLimit
        expr: telegraft_http_address_open_connections / telegraft_http_address_max_connections > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: One address is near its connection limit on Telegraft node {{ $labels.instance }}
          description: >-
            If it is a reverse proxy, list it in the option `proxies`. Otherwise, look for a client that leaks
            connections.

      - alert: TelegraftConnectionsRefused
        expr: increase(telegraft_http_refused_connections_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Telegraft node {{ $labels.instance }} refuses connections
          description: >-
            A connection limit was reached. Compare the open connections with their limits on the dashboard.
