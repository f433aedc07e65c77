# For `promtool test rules`. Each alert must fire for the job `bad`, and not for the near misses beside it.
# spellings.py also runs these tests with the other spelling of each counter, and compares their series with a real server's.
rule_files: [../../deploy/chart/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'ringkeeper_has_leader{job="bad", instance="bad1"}', values: "1 1 0x9"}
      - {series: 'ringkeeper_has_leader{job="bad", instance="bad2"}', values: "1 1 0x9"}
      - {series: 'ringkeeper_has_leader{job="good", instance="good1"}', values: "0x9"}
      - {series: 'ringkeeper_has_leader{job="good", instance="good2"}', values: "1x9"}
      - {series: 'ringkeeper_has_leader{job="brief", instance="brief1"}', values: "1x4 0 1x4"}
    alert_rule_test:
      - alertname: RingkeeperNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad}
            exp_annotations: {summary: "No member of bad has a leader. Reads and writes have stopped.", runbook: ringkeeper help RingkeeperNoLeader}

  - interval: 1m
    input_series:
      - {series: 'up{job="bad", instance="bad1"}', values: "1 1 0x30"}
      - {series: 'ringkeeper_info{job="bad", instance="bad1"}', values: "1 1 stale"}
      - {series: 'up{job="good", instance="good1"}', values: "1x17 0 0 0 1"}
      - {series: 'ringkeeper_info{job="good", instance="good1"}', values: "1x200"}
      - {series: 'up{job="foreign", instance="foreign1"}', values: "0x30"}
      - {series: 'up{job="good", instance="foreign2"}', values: "0x30"}
      - {series: 'ringkeeper_info{job="bad", instance="bad2", pod="zk-0"}', values: "1 1 stale"}
      - {series: 'up{job="bad", instance="bad3", pod="zk-0"}', values: "_ _ 0x30"}
    alert_rule_test:
      - alertname: RingkeeperMemberDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad3, pod: zk-0}
            exp_annotations: {summary: "bad3 does not answer scrapes.", runbook: ringkeeper help RingkeeperMemberDown}
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations: {summary: "bad1 does not answer scrapes.", runbook: ringkeeper help RingkeeperMemberDown}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_quorum_at_risk{job="bad", instance="bad1"}', values: "1x20"}
      - {series: 'ringkeeper_quorum_at_risk{job="brief", instance="brief1"}', values: "0x7 1 1 1 0"}
      - {series: 'ringkeeper_quorum_at_risk{job="single", instance="single1"}', values: "1x20"}
      - {series: 'quorum_size{job="bad", instance="bad1"}', values: "3x20"}
      - {series: 'quorum_size{job="brief", instance="brief1"}', values: "3x20"}
      - {series: 'quorum_size{job="single", instance="single1"}', values: "1x20"}
    alert_rule_test:
      - alertname: RingkeeperQuorumAtRisk
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations: {summary: "One more failure stops the writes of bad.", runbook: ringkeeper help RingkeeperQuorumAtRisk}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_has_leader{job="bad", instance="bad1"}', values: "1x20"}
      - {series: 'ringkeeper_has_leader{job="bad", instance="bad2"}', values: "1x20"}
      - {series: 'ringkeeper_has_leader{job="bad", instance="bad3"}', values: "0x20"}
      - {series: 'ringkeeper_has_leader{job="bad", instance="bad4"}', values: "1x20"}
      - {series: 'ringkeeper_has_leader{job="leaderless", instance="leaderless1"}', values: "0x20"}
      - {series: 'ringkeeper_zxid{job="bad", instance="bad1"}', values: "100+100x20"}
      - {series: 'ringkeeper_zxid{job="bad", instance="bad2"}', values: "100x20"}
      - {series: 'ringkeeper_zxid{job="bad", instance="bad4"}', values: "10+100x20"}
    alert_rule_test:
      - alertname: RingkeeperMemberBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad2}
            exp_annotations: {summary: "bad2 lags behind the rest of its ensemble.", runbook: ringkeeper help RingkeeperMemberBehind}
          - exp_labels: {severity: warning, job: bad, instance: bad3}
            exp_annotations: {summary: "bad3 lags behind the rest of its ensemble.", runbook: ringkeeper help RingkeeperMemberBehind}

  - interval: 1m
    input_series:
      - {series: 'election_time_count{job="bad", instance="bad1"}', values: "1x30 6x30"}
      - {series: 'election_time_count{job="good", instance="good1"}', values: "1x30 5x30"}
      - {series: 'election_time_count{job="good", instance="good2"}', values: "1x30 5x30"}
      - {series: 'election_time_count{job="good", instance="good3"}', values: "1+1x60"}
      - {series: 'election_time_count{job="foreign", instance="foreign1"}', values: "1+1x60"}
      - {series: 'ringkeeper_info{job="bad", instance="bad1"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="good", instance="good1"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="good", instance="good2"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="good", instance="good3"}', values: "1x200"}
    alert_rule_test:
      - alertname: RingkeeperFrequentElections
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad}
            exp_annotations: {summary: "bad has had more than four elections in an hour.", runbook: ringkeeper help RingkeeperFrequentElections}

  - interval: 1m
    input_series:
      - {series: 'sync_processor_queue_flush_time_ms{job="bad", instance="bad1", quantile="0.99"}', values: "150x20"}
      - {series: 'sync_processor_queue_flush_time_ms{job="good", instance="good1", quantile="0.99"}', values: "90x20"}
      - {series: 'sync_processor_queue_flush_time_ms{job="brief", instance="brief1", quantile="0.99"}', values: "2x10 900x9"}
      - {series: 'sync_processor_queue_flush_time_ms{job="foreign", instance="foreign1", quantile="0.99"}', values: "900x20"}
      - {series: 'ringkeeper_info{job="bad", instance="bad1"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="good", instance="good1"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="brief", instance="brief1"}', values: "1x200"}
    alert_rule_test:
      - alertname: RingkeeperSlowDisk
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad1, quantile: "0.99"}
            exp_annotations: {summary: "Journal fsyncs of bad1 take more than 100 ms at the 99th percentile.", runbook: ringkeeper help RingkeeperSlowDisk}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_data_dir_free_bytes{job="bad", instance="bad1"}', values: "1400-1x130"}
      - {series: 'ringkeeper_log_dir_free_bytes{job="bad", instance="bad2"}', values: "1400-1x130"}
      - {series: 'ringkeeper_data_dir_free_bytes{job="good", instance="good1"}', values: "1700-1x130"}
      - {series: 'ringkeeper_log_dir_free_bytes{job="new", instance="new1"}', values: "_x80 1400-9x50"}
    alert_rule_test:
      - alertname: RingkeeperDiskFillsUp
        eval_time: 120m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad1}
            exp_annotations: {summary: "A disk of bad1 will be full within a day.", runbook: ringkeeper help RingkeeperDiskFillsUp}
          - exp_labels: {severity: warning, job: bad, instance: bad2}
            exp_annotations: {summary: "A disk of bad2 will be full within a day.", runbook: ringkeeper help RingkeeperDiskFillsUp}

  - interval: 1m
    input_series:
      - {series: 'tree_memory{job="bad", instance="bad1"}', values: "81x20"}
      - {series: 'tree_memory_limit{job="bad", instance="bad1"}', values: "100x20"}
      - {series: 'tree_writes_refused{job="bad", instance="bad1"}', values: "0x8 3x9"}
      - {series: 'tree_memory{job="good", instance="good1"}', values: "79x20"}
      - {series: 'tree_memory_limit{job="good", instance="good1"}', values: "100x20"}
      - {series: 'tree_writes_refused{job="good", instance="good1"}', values: "7x20"}
      - {series: 'tree_memory{job="unlimited", instance="unlimited1"}', values: "500x20"}
      - {series: 'tree_memory_limit{job="unlimited", instance="unlimited1"}', values: "0x20"}
    alert_rule_test:
      - alertname: RingkeeperTreeFillsUp
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad1}
            exp_annotations: {summary: "The tree of bad1 takes more than 80 % of its memory limit.", runbook: ringkeeper help RingkeeperTreeFillsUp}
      - alertname: RingkeeperTreeIsFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations: {summary: "bad1 rejects writes, because its znodes have reached the memory limit.", runbook: ringkeeper help RingkeeperTreeIsFull}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_disk_low{job="bad", instance="bad1"}', values: "0x10 1 0x10"}
      - {series: 'ringkeeper_disk_low{job="good", instance="good1"}', values: "1 0x20"}
      - {series: 'ringkeeper_disk_full{job="bad", instance="bad1"}', values: "0x10 1x10"}
      - {series: 'ringkeeper_disk_full{job="good", instance="good1"}', values: "1x10 0x10"}
    alert_rule_test:
      - alertname: RingkeeperDiskLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad1}
            exp_annotations: {summary: "A disk of bad1 is low on free space.", runbook: ringkeeper help RingkeeperDiskLow}
      - alertname: RingkeeperDiskFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations: {summary: "bad1 has a full disk and accepts no writes.", runbook: ringkeeper help RingkeeperDiskFull}

  - interval: 1m
    input_series:
      - {series: 'global_sessions{job="bad", instance="bad1"}', values: "100x20"}
      - {series: 'stale_sessions_expired{job="bad", instance="bad1"}', values: "0x8 30x9"}
      - {series: 'global_sessions{job="large", instance="large1"}', values: "5000x20"}
      - {series: 'stale_sessions_expired{job="large", instance="large1"}', values: "0x8 30x9"}
      - {series: 'global_sessions{job="small", instance="small1"}', values: "8x20"}
      - {series: 'stale_sessions_expired{job="small", instance="small1"}', values: "0x8 5x9"}
      - {series: 'ringkeeper_info{job="bad", instance="bad1"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="large", instance="large1"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="small", instance="small1"}', values: "1x200"}
    alert_rule_test:
      - alertname: RingkeeperSessionsExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad}
            exp_annotations: {summary: "Many sessions of bad have expired at once.", runbook: ringkeeper help RingkeeperSessionsExpiring}

  - interval: 1m
    input_series:
      - {series: 'digest_mismatches_count{job="bad", instance="bad1"}', values: "0x5 1x9"}
      - {series: 'digest_mismatches_count{job="good", instance="good1"}', values: "1x20"}
      - {series: 'ringkeeper_info{job="bad", instance="bad1"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="good", instance="good1"}', values: "1x200"}
    alert_rule_test:
      - alertname: RingkeeperDigestsDiffer
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations: {summary: "The data of bad1 has differed from its leader's.", runbook: ringkeeper help RingkeeperDigestsDiffer}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_writes_missing{job="bad", instance="bad1"}', values: "0 0 1x3"}
      - {series: 'ringkeeper_writes_missing{job="bad", instance="bad2"}', values: "0x5"}
      - {series: 'ringkeeper_writes_missing{job="good", instance="rejoined"}', values: "1 1 0x3"}
    alert_rule_test:
      - alertname: RingkeeperWritesMissing
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations:
              summary: "Acknowledged writes are missing from bad. bad1 has them: do not empty its disk."
              runbook: ringkeeper help RingkeeperWritesMissing

  - interval: 1m
    input_series:
      - {series: 'certificate_expires_in_s{job="bad", instance="bad1"}', values: "1100000-60x20"}
      - {series: 'ringkeeper_certificate_info{job="bad", instance="bad1", kind="expiry", text="CN=ca"}', values: "1x20"}
      - {series: 'quorum_certificate_expires_in_s{job="bad", instance="bad2"}', values: "1100000-60x20"}
      - {series: 'certificate_expires_in_s{job="good", instance="good1"}', values: "1300000-60x20"}
    alert_rule_test:
      - alertname: RingkeeperCertificateExpires
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad1}
            exp_annotations: {summary: "A certificate of bad1 expires within two weeks. It is CN=ca.", runbook: ringkeeper help RingkeeperCertificateExpires}
          - exp_labels: {severity: warning, job: bad, instance: bad2}
            exp_annotations: {summary: "A certificate of bad2 expires within two weeks.", runbook: ringkeeper help RingkeeperCertificateExpires}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_clock_seconds{job="bad", instance="bad1"}', values: "0+60x20"}
      - {series: 'ringkeeper_clock_seconds{job="bad", instance="bad2"}', values: "3+60x20"}
      - {series: 'ringkeeper_clock_seconds{job="good", instance="good1"}', values: "50+60x20"}
      - {series: 'ringkeeper_clock_seconds{job="good", instance="good2"}', values: "51+60x20"}
    alert_rule_test:
      - alertname: RingkeeperClocksDiffer
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad}
            exp_annotations: {summary: "The clocks of the members of bad are more than two seconds apart.", runbook: ringkeeper help RingkeeperClocksDiffer}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_followed_backup_age_seconds{job="bad", instance="bad1"}', values: "0+60x60"}
      - {series: 'ringkeeper_followed_backup_age_seconds{job="bad", instance="bad2"}', values: "-1x60"}
      - {series: 'ringkeeper_followed_backup_age_seconds{job="good", instance="good1"}', values: "0+60x60"}
      - {series: 'ringkeeper_followed_backup_age_seconds{job="good", instance="good2"}', values: "0x60"}
      - {series: 'ringkeeper_backup_age_seconds{job="old", instance="old1"}', values: "200000+60x60"}
      - {series: 'ringkeeper_backup_age_seconds{job="daily", instance="daily1"}', values: "86400+60x60"}
      - {series: 'ringkeeper_history_reach_seconds{job="bad", instance="bad1"}', values: "300x60"}
      - {series: 'ringkeeper_history_reach_seconds{job="new", instance="new1"}', values: "0+60x60"}
      - {series: 'ringkeeper_history_reach_seconds{job="off", instance="off1"}', values: "-1x60"}
    alert_rule_test:
      - alertname: RingkeeperBackupStopped
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad}
            exp_annotations: {summary: "The backup of bad has stopped.", runbook: ringkeeper help RingkeeperBackupStopped}
          - exp_labels: {severity: warning, job: old}
            exp_annotations: {summary: "The backup of old has stopped.", runbook: ringkeeper help RingkeeperBackupStopped}
      - alertname: RingkeeperHistoryIsShort
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad}
            exp_annotations: {summary: "The history of bad covers less than 15 minutes.", runbook: ringkeeper help RingkeeperHistoryIsShort}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_znode_limit_ratio{job="bad", instance="bad1", kind="listing", path="/queue"}', values: "0.9x10 stale"}
      - {series: 'ringkeeper_znode_limit_ratio{job="bad", instance="bad2", kind="listing", path="/queue"}', values: "0.85x10 stale"}
      - {series: 'ringkeeper_znode_limit_ratio{job="bad", instance="bad1", kind="value"}', values: "0.8x10 0.1"}
      - {series: 'ringkeeper_znode_limit_ratio{job="bad", instance="bad1", kind="sequence", path="/locks"}', values: "0.95x10"}
      - {series: 'ringkeeper_znode_limit_ratio{job="bad", instance="bad1", kind="version", path="/state"}', values: "0.8x10"}
      - {series: 'ringkeeper_znode_limit_ratio{job="good", instance="good1", kind="value"}', values: "0.79x10"}
      - {series: 'ringkeeper_znode_limit_ratio{job="good", instance="good1", kind="version"}', values: "0.79x10"}
      - {series: 'certificate_problems{job="bad", instance="bad1"}', values: "2x10"}
      - {series: 'ringkeeper_certificate_info{job="bad", instance="bad1", kind="problem", text="CN=zk1 is rejected"}', values: "1x10"}
      - {series: 'certificate_problems{job="good", instance="good1"}', values: "0x7 1 0"}
    alert_rule_test:
      - alertname: RingkeeperZnodeNearMaxBuffer
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, kind: listing, path: /queue}
            exp_annotations:
              summary: "The listing of /queue in bad is at 90% of jute.maxbuffer."
              runbook: ringkeeper help RingkeeperZnodeNearMaxBuffer
          - exp_labels: {severity: warning, job: bad, kind: value}
            exp_annotations:
              summary: "The value of a protected znode in bad is at 80% of jute.maxbuffer."
              runbook: ringkeeper help RingkeeperZnodeNearMaxBuffer
      - {alertname: RingkeeperZnodeNearMaxBuffer, eval_time: 12m, exp_alerts: []}
      - alertname: RingkeeperCounterNearOverflow
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, kind: sequence, path: /locks}
            exp_annotations:
              summary: "The sequence counter of /locks in bad is at 95% of 2^31."
              runbook: ringkeeper help RingkeeperCounterNearOverflow
          - exp_labels: {severity: warning, job: bad, kind: version, path: /state}
            exp_annotations:
              summary: "The version counter of /state in bad is at 80% of 2^31."
              runbook: ringkeeper help RingkeeperCounterNearOverflow
      - alertname: RingkeeperCertificateRejected
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations:
              summary: "bad1 would fail its next TLS handshake with a member, or cannot load a changed store. Cause: CN=zk1 is rejected."
              runbook: ringkeeper help RingkeeperCertificateRejected

  - interval: 1m
    input_series:
      - {series: 'uptime{job="bad", instance="bad1"}', values: "9 1 9 1 9 1 9 1+60000x60"}
      - {series: 'uptime{job="good", instance="good1"}', values: "9 1 9 1 9 1+60000x60"}
      - {series: 'uptime{job="foreign", instance="foreign1"}', values: "9 1 9 1 9 1 9 1+60000x60"}
      - {series: 'ringkeeper_info{job="bad", instance="bad1"}', values: "1x200"}
      - {series: 'ringkeeper_info{job="good", instance="good1"}', values: "1x200"}
    alert_rule_test:
      - alertname: RingkeeperMemberRestarts
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad1}
            exp_annotations: {summary: "bad1 has restarted more than three times in 30 minutes.", runbook: ringkeeper help RingkeeperMemberRestarts}
      - {alertname: RingkeeperMemberRestarts, eval_time: 40m, exp_alerts: []}

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_voter_connected{job="bad", instance="bad1", server="4"}', values: "0x20"}
      - {series: 'ringkeeper_voter_connected{job="bad", instance="bad1", server="2"}', values: "1x20"}
      - {series: 'ringkeeper_voter_connected{job="brief", instance="brief1", server="2"}', values: "1x9 0x8"}
    alert_rule_test:
      - alertname: RingkeeperVoterMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, server: "4"}
            exp_annotations: {summary: "Voter 4 of bad is not connected to its leader.", runbook: ringkeeper help RingkeeperVoterMissing}

  - interval: 1m
    input_series:
      - {series: 'tls_handshake_exceeded{job="bad", instance="bad1"}', values: "0x7 5000x3"}
      - {series: 'tls_handshake_exceeded{job="good", instance="good1"}', values: "5000+1x10"}
      - {series: 'connection_rejected{job="bad", instance="bad1"}', values: "0x10"}
      - {series: 'connection_rejected{job="good", instance="good1"}', values: "0x10"}
      - {series: 'tls_handshake_exceeded{job="bad", instance="bad2"}', values: "0x10"}
      - {series: 'connection_rejected{job="bad", instance="bad2"}', values: "0x7 300x3"}
      - {series: 'ringkeeper_info{job="bad", instance="bad1"}', values: "1x10"}
      - {series: 'ringkeeper_info{job="bad", instance="bad2"}', values: "1x10"}
      - {series: 'ringkeeper_info{job="good", instance="good1"}', values: "1x10"}
    alert_rule_test:
      - alertname: RingkeeperConnectionStorm
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad1}
            exp_annotations: {summary: "bad1 refuses clients, because too many connect.", runbook: ringkeeper help RingkeeperConnectionStorm}
          - exp_labels: {severity: warning, job: bad, instance: bad2}
            exp_annotations: {summary: "bad2 refuses clients, because too many connect.", runbook: ringkeeper help RingkeeperConnectionStorm}

  # A member restarts with the other spelling of counters, so each range holds both.
  - interval: 1m
    input_series:
      - {series: 'digest_mismatches_count{job="bad", instance="bad1"}', values: "0x7 stale"}
      - {series: 'digest_mismatches_count_total{job="bad", instance="bad1"}', values: "_x8 0 1 1"}
      - {series: 'stale_sessions_expired{job="bad", instance="bad1"}', values: "0x7 stale"}
      - {series: 'stale_sessions_expired_total{job="bad", instance="bad1"}', values: "_x8 0 30 30"}
      - {series: 'global_sessions{job="bad", instance="bad1"}', values: "100x10"}
      - {series: 'ringkeeper_info{job="bad", instance="bad1"}', values: "1x10"}
    alert_rule_test:
      - alertname: RingkeeperDigestsDiffer
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations: {summary: "The data of bad1 has differed from its leader's.", runbook: ringkeeper help RingkeeperDigestsDiffer}
      - alertname: RingkeeperSessionsExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad}
            exp_annotations: {summary: "Many sessions of bad have expired at once.", runbook: ringkeeper help RingkeeperSessionsExpiring}

  - interval: 1m
    input_series:
      - {series: 'sasl_failed_logins_in_a_row{job="bad", instance="bad1"}', values: "10x10"}
      - {series: 'sasl_failing_addresses{job="bad", instance="bad1"}', values: "2x10"}
      - {series: 'sasl_failed_logins_in_a_row{job="good", instance="one-client"}', values: "500x10"}
      - {series: 'sasl_failing_addresses{job="good", instance="one-client"}', values: "1x10"}
      - {series: 'sasl_failed_logins_in_a_row{job="good", instance="few-failures"}', values: "9x10"}
      - {series: 'sasl_failing_addresses{job="good", instance="few-failures"}', values: "9x10"}
      - {series: 'kerberos_renewals_failing{job="bad", instance="bad1"}', values: "2x10"}
      - {series: 'kerberos_renewals_failing{job="good", instance="good1"}', values: "0x6 2 2 0"}
    alert_rule_test:
      - alertname: RingkeeperLoginsFail
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations:
              summary: "The last 10 SASL logins at bad1 have all failed. They came from several addresses."
              runbook: ringkeeper help RingkeeperLoginsFail
      - alertname: RingkeeperTicketRenewalFails
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: bad, instance: bad1}
            exp_annotations:
              summary: "bad1 cannot renew its Kerberos tickets for other members."
              runbook: ringkeeper help RingkeeperTicketRenewalFails

  - interval: 1m
    input_series:
      - {series: 'ringkeeper_configuration_not_in_force{job="bad", instance="bad1"}', values: "0 1x20"}
      - {series: 'ringkeeper_configuration_not_in_force{job="good", instance="good1"}', values: "0x8 1x12"}
    alert_rule_test:
      - alertname: RingkeeperConfigurationNotInForce
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad, instance: bad1}
            exp_annotations:
              summary: "The configuration files of bad1 have an error, or wait for a reload or a restart."
              runbook: ringkeeper help RingkeeperConfigurationNotInForce

  # The refused client of `bad` moves to another member. The rules of `quiet` refuse only reads of the list of members.
  - interval: 1m
    input_series:
      - {series: 'ringkeeper_clock_seconds{job="bad", instance="bad1"}', values: "6000+60x15"}
      - {series: 'ringkeeper_clock_seconds{job="bad", instance="bad2"}', values: "6000+60x15"}
      - {series: 'ringkeeper_last_access_refusal_seconds{job="bad", instance="bad1"}', values: "0x4 6300+60x2 6420x7"}
      - {series: 'ringkeeper_last_access_refusal_seconds{job="bad", instance="bad2"}', values: "0x7 6480+60x7"}
      - {series: 'ringkeeper_clock_seconds{job="quiet", instance="quiet1"}', values: "6000+60x15"}
      - {series: 'access_refusal_count{job="quiet", instance="quiet1"}', values: "0+20x15"}
      - {series: 'ringkeeper_last_access_refusal_seconds{job="quiet", instance="quiet1"}', values: "0x15"}
      - {series: 'ringkeeper_clock_seconds{job="burst", instance="burst1"}', values: "6000+60x15"}
      - {series: 'ringkeeper_last_access_refusal_seconds{job="burst", instance="burst1"}', values: "0x6 6420x8"}
    alert_rule_test:
      - alertname: RingkeeperAccessRefusals
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: bad}
            exp_annotations:
              summary: "The access rules of bad keep refusing requests. `ringkeeper access refusals` shows whose."
              runbook: ringkeeper help RingkeeperAccessRefusals
