# For `promtool test rules`: one member has moved, and the other has Apache's own Prometheus provider.
rule_files: [../../deploy/chart/files/jmx-names.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'ringkeeper_info{job="zk", instance="a", id="1", role="leader"}', values: 1 1}
      - {series: 'ringkeeper_tick_seconds{job="zk", instance="a"}', values: 2 2}
      - {series: 'quorum_size{job="zk", instance="a", env="prod"}', values: 3 3}
      - {series: 'quorum_size{job="zk", instance="b", env="prod"}', values: 3 3}
    promql_expr_test:
      - expr: zookeeper_status_quorumsize
        eval_time: 1m
        exp_samples:
          - {labels: 'zookeeper_status_quorumsize{job="zk", instance="a", env="prod", server_id="1", member_type="Leader"}', value: 3}
      - expr: sum(zookeeper_TickTime)
        eval_time: 1m
        exp_samples: [{labels: '{}', value: 2000}]
