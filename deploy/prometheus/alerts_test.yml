# Run with: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 10s

tests:
  - name: TelegraftNodeDown, where a is killed after 0 s; b restarts within 20 s
    interval: 10s
    input_series:
      - series: up{job="telegraft", instance="a"}
        values: 1 0x9
      - series: up{job="telegraft", instance="b"}
        values: 1 0 0 1x9
    alert_rule_test:
      - {alertname: TelegraftNodeDown, eval_time: 30s, exp_alerts: []}
      - alertname: TelegraftNodeDown
        eval_time: 50s
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a is down
              description: >-
                Prometheus cannot scrape the node. Check its process and log; if it runs, see the error on
                Prometheus's Targets page. Run `telegraft cluster health`.

  - name: TelegraftNodeRestarting, where a crashes every minute; b is restarted twice
    interval: 1m
    input_series:
      - series: process_start_time_seconds{job="telegraft", instance="a"}
        values: 0+60x9
      - series: process_start_time_seconds{job="telegraft", instance="b"}
        values: 0 50 110x7
    alert_rule_test:
      - {alertname: TelegraftNodeRestarting, eval_time: 2m, exp_alerts: []}
      - alertname: TelegraftNodeRestarting
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a keeps restarting
              description: It restarted three times or more in 30 minutes. Read its log, and check its memory limit.

  - name: TelegraftNodeFlapping, where a misses every third scrape; b misses two
    interval: 10s
    input_series:
      - series: up{job="telegraft", instance="a"}
        values: 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1
      - series: up{job="telegraft", instance="b"}
        values: 1 0 1 0 1x12
    alert_rule_test:
      - {alertname: TelegraftNodeFlapping, eval_time: 1m, exp_alerts: []}
      - alertname: TelegraftNodeFlapping
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a is often unreachable for a moment
              description: Look for crashes, paused processes or a bad link.

  - name: TelegraftMemberUnreachable, where node 3 stays unreachable across a leader change; node 2 returns
    interval: 10s
    input_series:
      - series: telegraft_server_member_is_reachable{job="telegraft", instance="a", peer="3"}
        values: 1 0 0 stale
      - series: telegraft_server_member_is_reachable{job="telegraft", instance="b", peer="3"}
        values: _ _ _ 0x9
      - series: telegraft_server_member_is_reachable{job="telegraft", instance="a", peer="2"}
        values: 1 0 0 stale
      - series: telegraft_server_member_is_reachable{job="telegraft", instance="b", peer="2"}
        values: _ _ _ 1x9
    alert_rule_test:
      - {alertname: TelegraftMemberUnreachable, eval_time: 30s, exp_alerts: []}
      - alertname: TelegraftMemberUnreachable
        eval_time: 50s
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, peer: "3"}
            exp_annotations:
              summary: The leader of telegraft cannot reach node 3
              description: >-
                The cluster tolerates fewer failures. Start the node, repair the network between the nodes, or replace
                the node (see `telegraft manual operations/operating`).

  - name: TelegraftQuorumLost, where an election, then one node down, then two
    interval: 10s
    input_series:
      - series: up{job="telegraft", instance="a"}
        values: 1x20
      - series: telegraft_server_has_leader{job="telegraft", instance="a", group="0"}
        values: 1 0 1x7 0x9
      - series: up{job="telegraft", instance="b"}
        values: 1 1 1 0x17
      - series: telegraft_server_has_leader{job="telegraft", instance="b", group="0"}
        values: 1 0 1 stale
      - series: up{job="telegraft", instance="c"}
        values: 1x9 0x9
      - series: telegraft_server_has_leader{job="telegraft", instance="c", group="0"}
        values: 1 0 1x7 stale
    alert_rule_test:
      - {alertname: TelegraftQuorumLost, eval_time: 10s, exp_alerts: []}
      - {alertname: TelegraftQuorumLost, eval_time: 90s, exp_alerts: []}
      - alertname: TelegraftQuorumLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft}
            exp_annotations:
              summary: telegraft has no leader and accepts no writes
              description: >-
                No scraped node knows a leader. Start or reconnect a majority of the voters. If a majority is lost for
                good, follow `telegraft manual operations/recovery`.

  - name: TelegraftQuorumLost, where all nodes are down
    interval: 10s
    input_series:
      - series: up{job="telegraft", instance="a"}
        values: 1 0x9
      - series: telegraft_server_has_leader{job="telegraft", instance="a", group="0"}
        values: 1 stale
    alert_rule_test:
      - {alertname: TelegraftQuorumLost, eval_time: 0s, exp_alerts: []}
      - alertname: TelegraftQuorumLost
        eval_time: 40s
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft}
            exp_annotations:
              summary: telegraft has no leader and accepts no writes
              description: >-
                No scraped node knows a leader. Start or reconnect a majority of the voters. If a majority is lost for
                good, follow `telegraft manual operations/recovery`.

  - name: TelegraftNodeWithoutLeader, where a is cut off; later the whole cluster has no leader
    interval: 10s
    input_series:
      - series: telegraft_server_has_leader{job="telegraft", instance="a"}
        values: 1 0x30
      - series: telegraft_server_has_leader{job="telegraft", instance="b"}
        values: 1x12 0x18
    alert_rule_test:
      - {alertname: TelegraftNodeWithoutLeader, eval_time: 1m, exp_alerts: []}
      - {alertname: TelegraftNodeWithoutLeader, eval_time: 4m, exp_alerts: []}
      - alertname: TelegraftNodeWithoutLeader
        eval_time: 80s
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a knows no leader, but others do
              description: The node is cut off from its peers, or is not a member. Read its /readyz and its log.

  - name: TelegraftNotScraped, where the only target disappears
    interval: 10s
    input_series:
      - series: up{job="telegraft", instance="a"}
        values: 1x9 stale
    alert_rule_test:
      - {alertname: TelegraftNotScraped, eval_time: 90s, exp_alerts: []}
      - alertname: TelegraftNotScraped
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus has no Telegraft targets
              description: >-
                No other Telegraft alert can fire. Check the service discovery, and that the name of the job contains
                "telegraft".

  - name: TelegraftFrequentLeaderChanges, where a rolling restart, then a change every 10 s
    interval: 10s
    input_series:
      - series: telegraft_server_leader_changes_seen_total{job="telegraft", instance="a"}
        values: 7x30 8 9 1 2x60 3+1x30
    alert_rule_test:
      - {alertname: TelegraftFrequentLeaderChanges, eval_time: 15m, exp_alerts: []}
      - alertname: TelegraftFrequentLeaderChanges
        eval_time: 19m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft}
            exp_annotations:
              summary: The leader of telegraft changes often
              description: Look for slow disks, paused processes or a bad link, or raise election_ticks.

  - name: TelegraftMemberLagging, where node 2 catches up; node 3 does not
    interval: 10s
    input_series:
      - series: telegraft_server_member_is_lagging{job="telegraft", instance="a", peer="2"}
        values: 1x20 0x20
      - series: telegraft_server_member_is_lagging{job="telegraft", instance="a", peer="3"}
        values: 1x40
    alert_rule_test:
      - {alertname: TelegraftMemberLagging, eval_time: 3m, exp_alerts: []}
      - alertname: TelegraftMemberLagging
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, peer: "3"}
            exp_annotations:
              summary: Node 3 of telegraft does not keep up with the log
              description: >-
                A lagging member adds no fault tolerance. Check its disk, CPU and network, and watch `telegraft member
                list`.

  - name: TelegraftMemberLostEntries
    interval: 10s
    input_series:
      - series: telegraft_server_member_has_lost_entries{job="telegraft", instance="a", peer="2"}
        values: 0x5 1x5
    alert_rule_test:
      - {alertname: TelegraftMemberLostEntries, eval_time: 50s, exp_alerts: []}
      - alertname: TelegraftMemberLostEntries
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft, peer: "2"}
            exp_annotations:
              summary: Node 2 of telegraft has lost acknowledged entries
              description: >-
                Its data directory was rolled back, or its disk ignores syncs. If that recurs after its repair, replace the node.

  - name: TelegraftNodeSuperseded
    interval: 10s
    input_series:
      - series: telegraft_server_is_superseded{job="telegraft", instance="a"}
        values: 0x5 1x5
    alert_rule_test:
      - {alertname: TelegraftNodeSuperseded, eval_time: 50s, exp_alerts: []}
      - alertname: TelegraftNodeSuperseded
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a runs on a replaced data directory
              description: The cluster ignores this process. Stop it.

  - name: TelegraftPeerRefused
    interval: 10s
    input_series:
      - series: telegraft_network_refused_streams_total{job="telegraft", instance="a", peer="2"}
        values: 0x5 1x60
      - series: telegraft_server_has_leader{job="telegraft", instance="a"}
        values: 1x65
      - series: telegraft_network_refused_streams_total{job="telegraft", instance="b", peer="1"}
        values: 0x5 1x60
      - series: telegraft_server_has_leader{job="telegraft", instance="b"}
        values: 0x65
    alert_rule_test:
      - {alertname: TelegraftPeerRefused, eval_time: 50s, exp_alerts: []}
      - {alertname: TelegraftPeerRefused, eval_time: 3m10s, exp_alerts: []}
      - alertname: TelegraftPeerRefused
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, peer: "2"}
            exp_annotations:
              summary: telegraft refuses a process that claims to be node 2
              description: >-
                Its data directory is not the one that the cluster knows, or its version is older than 0.11.0. The log of the
                other nodes says which. Stop that process, and replace or upgrade the node
                (see `telegraft manual operations/operating`).

  - name: TelegraftAlarm, where the alarm of a lasts, that of b ends at once, and that of c recurs
    interval: 10s
    input_series:
      - series: telegraft_server_alarm{job="telegraft", instance="a", alarm="fenced"}
        values: 1x9
      - series: telegraft_server_alarm{job="telegraft", instance="b", alarm="fenced"}
        values: 1 stale
      - series: telegraft_server_alarm{job="telegraft", instance="c", alarm="fenced"}
        values: 1 stale 1 stale 1 stale 1 stale 1
    alert_rule_test:
      - {alertname: TelegraftAlarm, eval_time: 50s, exp_alerts: []}
      - alertname: TelegraftAlarm
        eval_time: 70s
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft, instance: a, alarm: fenced}
            exp_annotations:
              summary: Telegraft node a has the alarm fenced
              description: >-
                Run `telegraft cluster health`, which says what happened and what to do (see `telegraft manual operations/recovery`).
          - exp_labels: {severity: critical, job: telegraft, instance: c, alarm: fenced}
            exp_annotations:
              summary: Telegraft node c has the alarm fenced
              description: >-
                Run `telegraft cluster health`, which says what happened and what to do (see `telegraft manual operations/recovery`).

  - name: TelegraftStateNotCompared, where a stops comparing, b gets no confirmation, and c misses one
    interval: 1m
    input_series:
      - series: telegraft_server_state_comparison_age_seconds{job="telegraft", instance="a"}
        values: 0+60x70
      - series: telegraft_server_state_comparison_interval_seconds{job="telegraft", instance="a"}
        values: 60x70
      - series: telegraft_server_state_comparison_result{job="telegraft", instance="b", result="unconfirmed"}
        values: 1x70
      - series: telegraft_server_state_comparison_age_seconds{job="telegraft", instance="c"}
        values: 50x70
      - series: telegraft_server_state_comparison_interval_seconds{job="telegraft", instance="c"}
        values: 60x70
      - series: telegraft_server_state_comparison_result{job="telegraft", instance="c", result="unconfirmed"}
        values: 1 0x70
    alert_rule_test:
      - {alertname: TelegraftStateNotCompared, eval_time: 59m, exp_alerts: []}
      - alertname: TelegraftStateNotCompared
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: The state of Telegraft node a is not confirmed by its peers
              description: >-
                Damage could go unnoticed. Run `telegraft cluster compare`, and finish any rolling upgrade.
          - exp_labels: {severity: warning, job: telegraft, instance: b}
            exp_annotations:
              summary: The state of Telegraft node b is not confirmed by its peers
              description: >-
                Damage could go unnoticed. Run `telegraft cluster compare`, and finish any rolling upgrade.

  - name: TelegraftStateRebuilt, where a rebuilds once, and b did long ago
    interval: 1m
    input_series:
      - series: telegraft_server_state_rebuilds_total{job="telegraft", instance="a"}
        values: 0 0 1x5
      - series: telegraft_server_state_rebuilds_total{job="telegraft", instance="b"}
        values: 1x7
    alert_rule_test:
      - {alertname: TelegraftStateRebuilt, eval_time: 1m, exp_alerts: []}
      - alertname: TelegraftStateRebuilt
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a rebuilt a diverged state
              description: The node has repaired itself. Check its disk and its memory.

  - name: TelegraftDiskFull
    interval: 10s
    input_series:
      - series: telegraft_disk_full{job="telegraft", instance="a"}
        values: 0x5 1x5
    alert_rule_test:
      - {alertname: TelegraftDiskFull, eval_time: 50s, exp_alerts: []}
      - alertname: TelegraftDiskFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft, instance: a}
            exp_annotations:
              summary: The disk of Telegraft node a is full
              description: >-
                The node stores no writes. Free some space (see `telegraft manual operations/recovery`); it then resumes by itself.

  - name: TelegraftSlowDisk, where 10% of the syncs are slow on a, and 0.5% on b
    interval: 10s
    input_series:
      - series: telegraft_disk_wal_fsync_duration_seconds_bucket{job="telegraft", instance="a", le="0.008"}
        values: 0+900x90
      - series: telegraft_disk_wal_fsync_duration_seconds_bucket{job="telegraft", instance="a", le="0.512"}
        values: 0+1000x90
      - series: telegraft_disk_wal_fsync_duration_seconds_bucket{job="telegraft", instance="a", le="+Inf"}
        values: 0+1000x90
      - series: telegraft_disk_wal_fsync_duration_seconds_bucket{job="telegraft", instance="b", le="0.008"}
        values: 0+995x90
      - series: telegraft_disk_wal_fsync_duration_seconds_bucket{job="telegraft", instance="b", le="0.512"}
        values: 0+1000x90
      - series: telegraft_disk_wal_fsync_duration_seconds_bucket{job="telegraft", instance="b", le="+Inf"}
        values: 0+1000x90
    alert_rule_test:
      - {alertname: TelegraftSlowDisk, eval_time: 4m, exp_alerts: []}
      - alertname: TelegraftSlowDisk
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Log syncs are slow on Telegraft node a
              description: >-
                More than 1% of the syncs take over 128 ms, which delays writes and can cause elections. Use a faster
                or less busy disk.

  - name: TelegraftSlowWrites, where b is fast, and c is idle
    interval: 10s
    input_series:
      - series: telegraft_server_write_duration_seconds_sum{job="telegraft", instance="a"}
        values: 0+10x60
      - series: telegraft_server_write_duration_seconds_count{job="telegraft", instance="a"}
        values: 0+10x60
      - series: telegraft_server_write_duration_seconds_sum{job="telegraft", instance="b"}
        values: 0+1x60
      - series: telegraft_server_write_duration_seconds_count{job="telegraft", instance="b"}
        values: 0+10x60
      - series: telegraft_server_write_duration_seconds_sum{job="telegraft", instance="c"}
        values: 0+0x60
      - series: telegraft_server_write_duration_seconds_count{job="telegraft", instance="c"}
        values: 0+0x60
    alert_rule_test:
      - {alertname: TelegraftSlowWrites, eval_time: 4m, exp_alerts: []}
      - alertname: TelegraftSlowWrites
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Writes are slow on the Telegraft leader a
              description: >-
                A write takes over 0.5 s on average. Check the load, the disks of all voters, and the network.

  - name: TelegraftSnapshotsFailing, where the next attempt succeeds on b
    interval: 10s
    input_series:
      - series: telegraft_server_snapshots_failed_total{job="telegraft", instance="a"}
        values: 0 1x60
      - series: telegraft_server_snapshots_taken_total{job="telegraft", instance="a"}
        values: 3x61
      - series: telegraft_server_snapshots_failed_total{job="telegraft", instance="b"}
        values: 0 1x60
      - series: telegraft_server_snapshots_taken_total{job="telegraft", instance="b"}
        values: 3x9 4x51
    alert_rule_test:
      - {alertname: TelegraftSnapshotsFailing, eval_time: 4m, exp_alerts: []}
      - alertname: TelegraftSnapshotsFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Snapshots fail on Telegraft node a
              description: The log grows until one succeeds. Check the free disk space and the node's log.

  - name: TelegraftSnapshotLost
    interval: 10s
    input_series:
      - series: telegraft_server_snapshots_lost_total{job="telegraft", instance="a"}
        values: 0x5 1x5
    alert_rule_test:
      - {alertname: TelegraftSnapshotLost, eval_time: 50s, exp_alerts: []}
      - alertname: TelegraftSnapshotLost
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a found a snapshot damaged or deleted
              description: >-
                The node replaces it by itself. Check the disk, and that no other program deletes its files.

  - name: TelegraftSearchBacklog, where b is building its index
    interval: 10s
    input_series:
      - series: telegraft_server_search_backlog{job="telegraft", instance="a"}
        values: 150000x70
      - series: telegraft_server_search_backlog{job="telegraft", instance="b"}
        values: 150000-2000x70
    alert_rule_test:
      - {alertname: TelegraftSearchBacklog, eval_time: 9m, exp_alerts: []}
      - alertname: TelegraftSearchBacklog
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Searches get 503 on Telegraft node a
              description: The search index is too far behind. Check the node's CPU and free disk space.

  - name: TelegraftCertificateExpiresSoon
    interval: 10s
    input_series:
      - series: telegraft_server_certificate_remaining_seconds{job="telegraft", instance="a"}
        values: 2592000x5 2505600x5
    alert_rule_test:
      - {alertname: TelegraftCertificateExpiresSoon, eval_time: 50s, exp_alerts: []}
      - alertname: TelegraftCertificateExpiresSoon
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: A certificate of Telegraft node a expires within 30 days
              description: Renew it (see `telegraft manual operations/encryption`).

  - name: TelegraftCertificateExpiresVerySoon
    interval: 10s
    input_series:
      - series: telegraft_server_certificate_remaining_seconds{job="telegraft", instance="a"}
        values: 604800x5 518400x5
    alert_rule_test:
      - {alertname: TelegraftCertificateExpiresVerySoon, eval_time: 50s, exp_alerts: []}
      - alertname: TelegraftCertificateExpiresVerySoon
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft, instance: a}
            exp_annotations:
              summary: A certificate of Telegraft node a expires within 7 days, or has expired
              description: Peers and clients reject an expired certificate. Renew it now (see `telegraft manual operations/encryption`).

  - name: TelegraftWritesRefused, where b refuses a few during a leader change
    interval: 10s
    input_series:
      - series: telegraft_server_writes_refused_total{job="telegraft", instance="a"}
        values: 0+5x60
      - series: telegraft_server_writes_refused_total{job="telegraft", instance="b"}
        values: 0 9x60
    alert_rule_test:
      - {alertname: TelegraftWritesRefused, eval_time: 4m, exp_alerts: []}
      - alertname: TelegraftWritesRefused
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a keeps refusing writes
              description: >-
                The leader is overloaded or cannot commit. Check the apply backlog and the disks, or lower
                user_writes_per_s.

  - name: TelegraftApplyBacklog, where b replays its log after a restart
    interval: 10s
    input_series:
      - series: telegraft_server_apply_backlog{job="telegraft", instance="a"}
        values: 5000x40
      - series: telegraft_server_apply_backlog{job="telegraft", instance="b"}
        values: 5000-125x40
    alert_rule_test:
      - {alertname: TelegraftApplyBacklog, eval_time: 4m, exp_alerts: []}
      - alertname: TelegraftApplyBacklog
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a applies entries too slowly
              description: Reads on this node wait for the backlog. Check its CPU, its disk and its state machine.

  - name: TelegraftProposalsFailing, where a few fail on b during an election
    interval: 10s
    input_series:
      - series: telegraft_server_proposals_failed_total{job="telegraft", instance="a"}
        values: 0+5x60
      - series: telegraft_server_proposals_failed_total{job="telegraft", instance="b"}
        values: 0 9x60
    alert_rule_test:
      - {alertname: TelegraftProposalsFailing, eval_time: 4m, exp_alerts: []}
      - alertname: TelegraftProposalsFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Requests keep failing on Telegraft node a
              description: They end as not done or unknown. Run `telegraft cluster health`, and check the load.

  - name: TelegraftServerErrors, where client errors throughout; server errors after 10 minutes
    interval: 10s
    input_series:
      - series: telegraft_http_requests_total{job="telegraft", instance="a", status="200"}
        values: 0+100x130
      - series: telegraft_http_requests_total{job="telegraft", instance="a", status="404"}
        values: 0+100x130
      - series: telegraft_http_requests_total{job="telegraft", instance="a", status="503"}
        values: 0x60 0+100x70
    alert_rule_test:
      - {alertname: TelegraftServerErrors, eval_time: 10m, exp_alerts: []}
      - alertname: TelegraftServerErrors
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft}
            exp_annotations:
              summary: telegraft answers over 5% of the requests with a server error
              description: Run `telegraft cluster health`, and read the nodes' logs.

  - name: TelegraftServerErrors, where c fails its readiness checks; b refuses requests after 10 minutes
    interval: 10s
    input_series:
      - series: telegraft_http_requests_total{job="telegraft", instance="a", status="200"}
        values: 0+20x130
      - series: telegraft_http_requests_total{job="telegraft", instance="b", status="200"}
        values: 0+20x130
      - series: telegraft_http_requests_total{job="telegraft", instance="c", status="200"}
        values: 0+2x130
      - series: telegraft_http_requests_total{job="telegraft", instance="c", status="503"}
        values: 0+5x130
      - series: telegraft_http_requests_total{job="telegraft", instance="b", status="503"}
        values: 0x60 0+20x70
    alert_rule_test:
      - {alertname: TelegraftServerErrors, eval_time: 10m, exp_alerts: []}
      - alertname: TelegraftServerErrors
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft}
            exp_annotations:
              summary: telegraft answers over 5% of the requests with a server error
              description: Run `telegraft cluster health`, and read the nodes' logs.

  - name: TelegraftServerErrors, where only c has errors, which include 500 after 10 minutes
    interval: 10s
    input_series:
      - series: telegraft_http_requests_total{job="telegraft", instance="a", status="200"}
        values: 0+20x130
      - series: telegraft_http_requests_total{job="telegraft", instance="b", status="200"}
        values: 0+20x130
      - series: telegraft_http_requests_total{job="telegraft", instance="c", status="200"}
        values: 0+2x130
      - series: telegraft_http_requests_total{job="telegraft", instance="c", status="503"}
        values: 0+5x130
      - series: telegraft_http_requests_total{job="telegraft", instance="c", status="500"}
        values: 0x60 0+20x70
    alert_rule_test:
      - {alertname: TelegraftServerErrors, eval_time: 10m, exp_alerts: []}
      - alertname: TelegraftServerErrors
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: critical, job: telegraft}
            exp_annotations:
              summary: telegraft answers over 5% of the requests with a server error
              description: Run `telegraft cluster health`, and read the nodes' logs.

  - name: TelegraftNodeErrors, where c fails its readiness checks
    interval: 10s
    input_series:
      - series: telegraft_http_requests_total{job="telegraft", instance="a", status="200"}
        values: 0+20x130
      - series: telegraft_http_requests_total{job="telegraft", instance="b", status="200"}
        values: 0+20x130
      - series: telegraft_http_requests_total{job="telegraft", instance="c", status="200"}
        values: 0+2x130
      - series: telegraft_http_requests_total{job="telegraft", instance="c", status="503"}
        values: 0+5x130
    alert_rule_test:
      - {alertname: TelegraftNodeErrors, eval_time: 4m, exp_alerts: []}
      - alertname: TelegraftNodeErrors
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: c}
            exp_annotations:
              summary: Telegraft node c is unready or answers with server errors
              description: >-
                Over 5% of its responses are 5xx, including failed readiness checks. Read its /readyz and its log.

  - name: TelegraftConnectionsNearLimit
    interval: 10s
    input_series:
      - series: telegraft_http_open_connections{job="telegraft", instance="a"}
        values: 900x40 1000x40
      - series: telegraft_http_max_connections{job="telegraft", instance="a"}
        values: 1024x81
    alert_rule_test:
      - {alertname: TelegraftConnectionsNearLimit, eval_time: 6m, exp_alerts: []}
      - alertname: TelegraftConnectionsNearLimit
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a is near its connection limit
              description: >-
                At the limit, it evicts idle connections and then refuses new ones. Spread the clients over more
                nodes.

  - name: TelegraftAddressNearLimit
    interval: 10s
    input_series:
      - series: telegraft_http_address_open_connections{job="telegraft", instance="a"}
        values: 400x40 500x40
      - series: telegraft_http_address_max_connections{job="telegraft", instance="a"}
        values: 512x81
    alert_rule_test:
      - {alertname: TelegraftAddressNearLimit, eval_time: 6m, exp_alerts: []}
      - alertname: TelegraftAddressNearLimit
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: One address is near its connection limit on Telegraft node a
              description: >-
                If it is a reverse proxy, list it in the option `proxies`. Otherwise, look for a client that leaks
                connections.

  - name: TelegraftConnectionsRefused, where b restarts
    interval: 10s
    input_series:
      - series: telegraft_http_refused_connections_total{job="telegraft", instance="a"}
        values: 0x5 4x5
      - series: telegraft_http_refused_connections_total{job="telegraft", instance="b"}
        values: 9x2 0x8
    alert_rule_test:
      - {alertname: TelegraftConnectionsRefused, eval_time: 50s, exp_alerts: []}
      - alertname: TelegraftConnectionsRefused
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft, instance: a}
            exp_annotations:
              summary: Telegraft node a refuses connections
              description: >-
                A connection limit was reached. Compare the open connections with their limits on the dashboard.

  - name: TelegraftFileQuotaNearLimit, where another cluster has turned files off
    interval: 10s
    input_series:
      - series: telegraft_server_file_used_bytes{job="telegraft", instance="a"}
        values: 850x40 950x40
      - series: telegraft_server_file_quota_bytes{job="telegraft", instance="a"}
        values: 1000x81
      - series: telegraft_server_file_effective_quota_bytes{job="telegraft", instance="a"}
        values: 1000x81
      - series: telegraft_server_file_effective_quota_bytes{job="telegraft-2", instance="b"}
        values: 0x81
      - series: telegraft_server_file_used_bytes{job="telegraft-2", instance="b"}
        values: 950x81
      - series: telegraft_server_file_quota_bytes{job="telegraft-2", instance="b"}
        values: 0x81
    alert_rule_test:
      - {alertname: TelegraftFileQuotaNearLimit, eval_time: 6m, exp_alerts: []}
      - alertname: TelegraftFileQuotaNearLimit
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft}
            exp_annotations:
              summary: Telegraft cluster telegraft has used over 90% of its quota for files
              description: >-
                Once it is full, new files are refused. Remove old files, raise `file_quota_mib`, or enlarge a low disk
                (see `telegraft manual chat/files`).

  - name: TelegraftFileQuotaNearLimit, where a low disk leaves no quota
    interval: 10s
    input_series:
      - series: telegraft_server_file_used_bytes{job="telegraft", instance="a"}
        values: 0x81
      - series: telegraft_server_file_quota_bytes{job="telegraft", instance="a"}
        values: 1000x81
      - series: telegraft_server_file_effective_quota_bytes{job="telegraft", instance="a"}
        values: 500x40 0x40
    alert_rule_test:
      - {alertname: TelegraftFileQuotaNearLimit, eval_time: 6m, exp_alerts: []}
      - alertname: TelegraftFileQuotaNearLimit
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, job: telegraft}
            exp_annotations:
              summary: Telegraft cluster telegraft has used over 90% of its quota for files
              description: >-
                Once it is full, new files are refused. Remove old files, raise `file_quota_mib`, or enlarge a low disk
                (see `telegraft manual chat/files`).
