# For `promtool test rules`. Member a runs ringkeeper, b runs Apache 3.10, and c runs ringkeeper with countersEndWithTotal=true.
# Member d moves from Apache 3.10 to ringkeeper after two minutes. The job `other` is no ZooKeeper.
rule_files: [../../deploy/chart/files/total-names.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'ringkeeper_info{job="zk", instance="a", id="1"}', values: 1x10}
      - {series: 'commit_count{job="zk", instance="a", env="prod"}', values: 0+60x10}
      - {series: 'commit_count_total{job="zk", instance="b", env="prod"}', values: 0+120x10}
      - {series: 'ringkeeper_info{job="zk", instance="c", id="3"}', values: 1x10}
      - {series: 'commit_count_total{job="zk", instance="c", env="prod"}', values: 0+240x10}
      - {series: 'commit_count_total{job="zk", instance="d", env="prod"}', values: 9000 9480 stale}
      - {series: 'ringkeeper_info{job="zk", instance="d", id="4"}', values: _ _ _ 1x7}
      - {series: 'commit_count{job="zk", instance="d", env="prod"}', values: _ _ _ 0+480x7}
      - {series: 'commit_count{job="other", instance="a"}', values: 0+960x10}
    promql_expr_test:
      - expr: rate(commit_count_total[5m])
        eval_time: 10m
        exp_samples:
          - {labels: '{job="zk", instance="a", env="prod"}', value: 1}
          - {labels: '{job="zk", instance="b", env="prod"}', value: 2}
          - {labels: '{job="zk", instance="c", env="prod"}', value: 4}
          - {labels: '{job="zk", instance="d", env="prod"}', value: 8}
      # The move looks like a restart.
      - expr: resets(commit_count_total{instance="d"}[10m])
        eval_time: 10m
        exp_samples: [{labels: '{job="zk", instance="d", env="prod"}', value: 1}]
      # The alerts and the dashboard name both spellings in this way.
      - expr: sum(rate(commit_count{job="zk"}[5m]) or rate(commit_count_total{job="zk"}[5m]))
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 15}]
