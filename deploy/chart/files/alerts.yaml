# Alerts for Prometheus. Targets with the same labels `job` and `namespace` are taken for one ensemble.
# A name that Apache ZooKeeper exports too is joined with ringkeeper_info, so that no other target fires an alert.
# A counter is queried with and without `_total` (ringkeeper.countersEndWithTotal). A regular expression for both names would make the
# query fail while its range holds both series of one member.
groups:
  - name: ringkeeper
    rules:
      - alert: RingkeeperNoLeader
        expr: max by (job, namespace) (ringkeeper_has_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No member of {{ $labels.job }} has a leader. Reads and writes have stopped."
          runbook: ringkeeper help RingkeeperNoLeader

      - alert: RingkeeperMemberDown
        # A pod that is replaced keeps its name, and gets another address.
        expr: >-
          up == 0 and on (job, namespace, instance) last_over_time(ringkeeper_info[1d])
          or up == 0 and on (job, namespace, pod) last_over_time(ringkeeper_info{pod!=""}[1d])
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          runbook: ringkeeper help RingkeeperMemberDown

      - alert: RingkeeperMemberRestarts
        # A member in a crash loop is never down for long enough to fire the alerts around this one.
        expr: resets(uptime[30m]) > 3 and on (job, namespace, instance) last_over_time(ringkeeper_info[30m])
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has restarted more than three times in 30 minutes."
          runbook: ringkeeper help RingkeeperMemberRestarts

      - alert: RingkeeperQuorumAtRisk
        expr: ringkeeper_quorum_at_risk == 1 and quorum_size > 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "One more failure stops the writes of {{ $labels.job }}."
          runbook: ringkeeper help RingkeeperQuorumAtRisk

      - alert: RingkeeperVoterMissing
        # A voter without a pod is no target of Prometheus.
        expr: max by (job, namespace, server) (ringkeeper_voter_connected) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Voter {{ $labels.server }} of {{ $labels.job }} is not connected to its leader."
          runbook: ringkeeper help RingkeeperVoterMissing

      - alert: RingkeeperMemberBehind
        expr: |
          (ringkeeper_has_leader == 0 or ringkeeper_zxid < on (job, namespace) group_left max by (job, namespace) (ringkeeper_zxid offset 2m))
          and on (job, namespace) ringkeeper_has_leader == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lags behind the rest of its ensemble."
          runbook: ringkeeper help RingkeeperMemberBehind

      - alert: RingkeeperConnectionStorm
        expr: |
          (increase(tls_handshake_exceeded[5m]) + increase(connection_rejected[5m]) > 100
          or increase(tls_handshake_exceeded_total[5m]) + increase(connection_rejected_total[5m]) > 100)
          and on (job, namespace, instance) ringkeeper_info
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses clients, because too many connect."
          runbook: ringkeeper help RingkeeperConnectionStorm

      - alert: RingkeeperFrequentElections
        expr: quantile by (job, namespace) (0.5, increase(election_time_count[1h]) and on (job, namespace, instance) ringkeeper_info) > 4.5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has had more than four elections in an hour."
          runbook: ringkeeper help RingkeeperFrequentElections

      - alert: RingkeeperSlowDisk
        expr: sync_processor_queue_flush_time_ms{quantile="0.99"} > 100 and on (job, namespace, instance) ringkeeper_info
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Journal fsyncs of {{ $labels.instance }} take more than 100 ms at the 99th percentile."
          runbook: ringkeeper help RingkeeperSlowDisk

      - alert: RingkeeperDiskFillsUp
        expr: |
          predict_linear(ringkeeper_data_dir_free_bytes[6h], 86400) < 0 and ringkeeper_data_dir_free_bytes offset 1h
          or predict_linear(ringkeeper_log_dir_free_bytes[6h], 86400) < 0 and ringkeeper_log_dir_free_bytes offset 1h
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "A disk of {{ $labels.instance }} will be full within a day."
          runbook: ringkeeper help RingkeeperDiskFillsUp

      - alert: RingkeeperTreeFillsUp
        expr: tree_memory / (tree_memory_limit > 0) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The tree of {{ $labels.instance }} takes more than 80 % of its memory limit."
          runbook: ringkeeper help RingkeeperTreeFillsUp

      - alert: RingkeeperTreeIsFull
        expr: tree_writes_refused > tree_writes_refused offset 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} rejects writes, because its znodes have reached the memory limit."
          runbook: ringkeeper help RingkeeperTreeIsFull

      - alert: RingkeeperBackupStopped
        expr: >-
          min by (job, namespace) (ringkeeper_followed_backup_age_seconds >= 0) > 60 < 7 * 86400
          or min by (job, namespace) (ringkeeper_backup_age_seconds >= 0) > 2 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The backup of {{ $labels.job }} has stopped."
          runbook: ringkeeper help RingkeeperBackupStopped

      - alert: RingkeeperHistoryIsShort
        expr: >-
          max by (job, namespace) (ringkeeper_history_reach_seconds >= 0) < 900
          and max by (job, namespace) (ringkeeper_history_reach_seconds offset 15m)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The history of {{ $labels.job }} covers less than 15 minutes."
          runbook: ringkeeper help RingkeeperHistoryIsShort

      - alert: RingkeeperDiskLow
        expr: max_over_time(ringkeeper_disk_low[10m]) == 1
        labels:
          severity: warning
        annotations:
          summary: "A disk of {{ $labels.instance }} is low on free space."
          runbook: ringkeeper help RingkeeperDiskLow

      - alert: RingkeeperDiskFull
        expr: max_over_time(ringkeeper_disk_full[1m]) == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has a full disk and accepts no writes."
          runbook: ringkeeper help RingkeeperDiskFull

      - alert: RingkeeperSessionsExpiring
        expr: |
          sum by (job, namespace) (
            (increase(stale_sessions_expired[5m]) > 0 or increase(stale_sessions_expired_total[5m]) > 0)
            and on (job, namespace, instance) ringkeeper_info)
          > clamp_min(0.1 * max by (job, namespace) (global_sessions offset 5m), 10)
        labels:
          severity: warning
        annotations:
          summary: "Many sessions of {{ $labels.job }} have expired at once."
          runbook: ringkeeper help RingkeeperSessionsExpiring

      - alert: RingkeeperDigestsDiffer
        expr: |
          (increase(digest_mismatches_count[1h]) > 0 or increase(digest_mismatches_count_total[1h]) > 0)
          and on (job, namespace, instance) ringkeeper_info
        labels:
          severity: critical
        annotations:
          summary: "The data of {{ $labels.instance }} has differed from its leader's."
          runbook: ringkeeper help RingkeeperDigestsDiffer

      - alert: RingkeeperWritesMissing
        expr: ringkeeper_writes_missing == 1
        labels:
          severity: critical
        annotations:
          summary: "Acknowledged writes are missing from {{ $labels.job }}. {{ $labels.instance }} has them: do not empty its disk."
          runbook: ringkeeper help RingkeeperWritesMissing

      - alert: RingkeeperCertificateExpires
        expr: certificate_expires_in_s < 14 * 86400 or quorum_certificate_expires_in_s < 14 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            A certificate of {{ $labels.instance }} expires within two weeks.
            {{- range printf `ringkeeper_certificate_info{kind="expiry",job=%q,instance=%q}` $labels.job $labels.instance | query }}
            It is {{ .Labels.text }}.{{ end }}
          runbook: ringkeeper help RingkeeperCertificateExpires

      - alert: RingkeeperClocksDiffer
        expr: |
          max by (job, namespace) (ringkeeper_clock_seconds - timestamp(ringkeeper_clock_seconds))
          - min by (job, namespace) (ringkeeper_clock_seconds - timestamp(ringkeeper_clock_seconds)) > 2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The clocks of the members of {{ $labels.job }} are more than two seconds apart."
          runbook: ringkeeper help RingkeeperClocksDiffer

      - alert: RingkeeperCertificateRejected
        expr: certificate_problems > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.instance }} would fail its next TLS handshake with a member, or cannot load a changed store.
            {{- range printf `ringkeeper_certificate_info{kind="problem",job=%q,instance=%q}` $labels.job $labels.instance | query }}
            Cause: {{ .Labels.text }}.{{ end }}
          runbook: ringkeeper help RingkeeperCertificateRejected

      - alert: RingkeeperLoginsFail
        expr: sasl_failed_logins_in_a_row >= 10 and sasl_failing_addresses > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The last {{ $value }} SASL logins at {{ $labels.instance }} have all failed. They came from several addresses."
          runbook: ringkeeper help RingkeeperLoginsFail

      - alert: RingkeeperTicketRenewalFails
        expr: kerberos_renewals_failing > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot renew its Kerberos tickets for other members."
          runbook: ringkeeper help RingkeeperTicketRenewalFails

      # `for` is longer than the 180 s, so that one burst does not fire the alert.
      - alert: RingkeeperAccessRefusals
        expr: count by (job, namespace) (ringkeeper_clock_seconds - ringkeeper_last_access_refusal_seconds < 180)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The access rules of {{ $labels.job }} keep refusing requests. `ringkeeper access refusals` shows whose."
          runbook: ringkeeper help RingkeeperAccessRefusals

      - alert: RingkeeperConfigurationNotInForce
        expr: ringkeeper_configuration_not_in_force > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The configuration files of {{ $labels.instance }} have an error, or wait for a reload or a restart."
          runbook: ringkeeper help RingkeeperConfigurationNotInForce

      - alert: RingkeeperZnodeNearMaxBuffer
        expr: max by (job, namespace, kind, path) (ringkeeper_znode_limit_ratio{kind=~"value|listing"}) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.kind }} of {{ or $labels.path `a protected znode` }} in {{ $labels.job }} is at {{ $value | humanizePercentage }} of jute.maxbuffer."
          runbook: ringkeeper help RingkeeperZnodeNearMaxBuffer

      - alert: RingkeeperCounterNearOverflow
        expr: max by (job, namespace, kind, path) (ringkeeper_znode_limit_ratio{kind=~"sequence|version|acl_version"}) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.kind }} counter of {{ or $labels.path `a protected znode` }} in {{ $labels.job }} is at {{ $value | humanizePercentage }} of 2^31."
          runbook: ringkeeper help RingkeeperCounterNearOverflow
