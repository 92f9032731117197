# Alert rules for Thalweg, from `thalweg metrics rules`.
#
# Scrape each cluster as one job, with "thalweg" in its name. Adjust the limits for latency, lag
# and transactions to your applications.
groups:
  - name: thalweg-nodes
    rules:
      - alert: ThalwegNodeDown
        expr: up{job=~".*thalweg.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond."
          description: "`thalweg cluster status` shows what the other nodes see."
      - alert: ThalwegJournalFailed
        expr: thalweg_journal_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "A write or flush has failed on {{ $labels.instance }}."
          description: "The shard answers KAFKA_STORAGE_ERROR until a restart. Check the disk."
      - alert: ThalwegDamagedReads
        expr: sum by (job, instance) (increase(thalweg_journal_damaged_reads_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has read damaged records."
          description: "Its log names the offsets. Replace the disk if this continues."
      - alert: ThalwegDiskSpaceLow
        expr: >-
          clamp_min(thalweg_disk_free_bytes - thalweg_disk_reserve_bytes, 0)
          / thalweg_disk_size_bytes < 0.1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.path }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free
            above the reserve.
          description: "A full disk refuses producers. Add space, or lower the retention."
      - alert: ThalwegDiskFull
        expr: thalweg_journal_full == 1
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.instance }} is full, and takes no records."
          description: >-
            Delete topics, shorten their retention, or add space. `thalweg cluster status` shows
            what fills the disk.
      - alert: ThalwegDiskRetentionHeld
        expr: max by (job, instance) (thalweg_cleanup_held{reason="disk_minimum_age"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A disk of {{ $labels.instance }} stays above log.retention.disk.percent."
          description: >-
            Its partitions may keep only their newest records, and the disk may fill. Look for other
            files on it. `thalweg cluster status` names the cause.
      - alert: ThalwegObjectStoreFailing
        expr: >-
          max by (job, instance)
          (thalweg_cleanup_held{reason=~"remote_store|remote_conflict|remote_read_only"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the object store."
          description: >-
            Old records cannot be read or moved, so the disk fills. `thalweg cluster status` names
            the cause.
      - alert: ThalwegRemoteRecordsMissing
        expr: sum by (job, instance) (thalweg_remote_missing_ranges) > 0
        labels: {severity: critical}
        annotations:
          summary: "Records are missing from the object store, or are damaged there."
          description: "The log of {{ $labels.instance }} names them, and the offset to seek to."
      - alert: ThalwegProduceSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(thalweg_request_seconds_bucket{api="Produce"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Produce p99 on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          description: "thalweg_request_stage_seconds shows where the time goes."
      - alert: ThalwegEventLoopSlow
        expr: histogram_quantile(0.99, rate(thalweg_turn_seconds_bucket[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Something blocks shard {{ $labels.shard }} of {{ $labels.instance }}."
          description: "Look for other load on its core, and run `thalweg doctor`."

  - name: thalweg-consumers
    rules:
      # No node reports a group while its coordinator changes, which must not restart the delay.
      - alert: ThalwegGroupLagging
        expr: max by (job, group, topic) (last_over_time(thalweg_group_lag_seconds[2m])) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Group {{ or $labels.group "(overflow)" }} is {{ $value | humanizeDuration }} behind in
            topic {{ or $labels.topic "(overflow)" }}.
          description: "`thalweg group describe` shows its members and the lag of each partition."
      # An example for a target of 100 ms. Add a matcher for the topics that have this target.
      - alert: ThalwegRecordsSlow
        expr: >-
          (label_replace(histogram_quantile(0.99, sum by (job, topic, le)
          (rate(thalweg_topic_before_broker_seconds_bucket[5m]))),
          "part", "before the broker", "", "")
          or label_replace(histogram_quantile(0.99, sum by (job, topic, le)
          (rate(thalweg_topic_until_commit_seconds_bucket[5m]))),
          "part", "until the commit", "", "")
          or label_replace(histogram_quantile(0.99, sum by (job, topic, le)
          (rate(thalweg_topic_until_fetch_seconds_bucket[5m]))),
          "part", "until the fetch", "", "")) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Records of topic {{ or $labels.topic "(overflow)" }} take
            {{ $value | humanizeDuration }} {{ $labels.part }} at p99.
          description: "`thalweg client list` names the client that causes it, and the setting."
      - alert: ThalwegGroupNearDiskRetention
        expr: >-
          max by (job, group, topic) (thalweg_group_lag_seconds) / on (job) group_left ()
          min by (job) (thalweg_retention_disk_age_seconds) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The lag of group {{ or $labels.group "(overflow)" }} in topic
            {{ or $labels.topic "(overflow)" }} is {{ $value | humanizePercentage }} of the age that
            fits on the disks.
          description: >-
            At 100 %, log.retention.disk.percent deletes unread records, unless it spares the topic.
            Speed up the consumers, or add space. `thalweg cluster status` shows each node's age.
      - alert: ThalwegGroupStalled
        expr: max by (job, group) (thalweg_group_status{status="stalled"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The offsets of group {{ or $labels.group "(overflow)" }} do not advance.'
          description: "It has members and lag. Look for a consumer that is stuck on a record."
      - alert: ThalwegTransactionOpen
        expr: max by (job) (thalweg_oldest_transaction_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A transaction has been open for {{ $value | humanizeDuration }}."
          description: "It blocks read_committed consumers. `thalweg transaction list` shows it."

  - name: thalweg-cluster
    rules:
      - alert: ThalwegNoActiveController
        expr: sum by (job) (thalweg_active_controller) != 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} active controllers."
          description: "No topic can be created and no leader elected. Start a majority of nodes."
      - alert: ThalwegQuorumLost
        expr: max by (job, instance) (thalweg_quorum_lost) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is cut off from the quorum."
          description: "It rejects writes to replicated partitions. Its /readyz says why."
      - alert: ThalwegPartitionsOffline
        expr: sum by (job) (thalweg_offline_partitions) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader."
          description: "`thalweg cluster status` shows them, and what to do."
      - alert: ThalwegPartitionsUnderMinIsr
        expr: sum by (job) (thalweg_under_min_isr_partitions) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions are below min.insync.replicas, and reject acks=all."
          description: "`thalweg cluster status` shows them, and what to do."
      - alert: ThalwegNodeSlow
        # Only the controller reports these, and it may change.
        expr: >-
          max by (job, node, cause) (
          label_replace(thalweg_node_slow_disk, "cause", "disk", "", "")
          or label_replace(thalweg_node_slow_process, "cause", "process", "", "")
          or label_replace(thalweg_node_slow_network, "cause", "network", "", "")) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.node }} is slow, probably because of its {{ $labels.cause }}."
          description: "`thalweg cluster status` shows if it is demoted, and what to check."
      - alert: ThalwegDemotedNodeBehind
        expr: >-
          max by (job, node) (thalweg_follower_lag_seconds) > 30
          and on (job, node) max by (job, node) (thalweg_node_demoted) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Demoted broker {{ $labels.node }} is {{ $value | humanizeDuration }} behind."
          description: >-
            If another node fails, writes stop until this one has caught up. Repair or replace it,
            or lower the load.
      - alert: ThalwegPartitionsUnderReplicated
        expr: sum by (job) (thalweg_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack an in-sync replica."
          description: "A node is down, demoted or behind. `thalweg cluster status` shows which."
      - alert: ThalwegRepairWaiting
        expr: sum by (job, instance) (thalweg_damaged_ranges) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has damaged records that are not repaired yet."
          description: "The repair waits for a missing node, which the log names."
      - alert: ThalwegRecordsLost
        expr: sum by (job, instance) (thalweg_gap_ranges) > 0
        labels: {severity: critical}
        annotations:
          summary: "Records are lost on all replicas."
          description: "The log of {{ $labels.instance }} names them, and the offset to seek to."
      - alert: ThalwegRecordsSetAside
        expr: sum by (job, instance) (thalweg_set_aside_copies) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps records that no other replica is known to have."
          description: "Restore or delete them with 'thalweg cluster set-aside'."
      - alert: ThalwegLeadersFlapping
        expr: sum by (job) (increase(thalweg_leader_changes_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Partition leaders keep changing."
          description: "Links or nodes are flapping. thalweg_peer_up shows which."

  - name: thalweg-security
    rules:
      - alert: ThalwegCertificateExpiring
        expr: thalweg_certificate_remaining_seconds / 86400 < 14
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expires in
            {{ printf "%.1f" $value }} days.
          description: "Replace its files. The broker loads them without a restart."
      - alert: ThalwegCertificateReloadFailed
        expr: thalweg_certificate_reload_failed == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The new certificate of listener {{ $labels.listener }} on {{ $labels.instance }} is
            invalid.
          description: "The old one stays in force. The log says why."
      - alert: ThalwegLoginsFailing
        expr: sum by (job) (increase(thalweg_failed_logins_total[5m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ printf "%.0f" $value }} logins or TLS handshakes failed in five minutes.'
          description: "The brokers' logs name the clients and the causes."
