# promtool test rules alerts_test.yml
#
# Each alert fires on its fault and is silent without one, with a scrape every 15 s and every 60 s
# (Prometheus' default). The second more keeps scrapes from falling on the evaluations, where a window
# of one minute would hold two of them.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: faults, scraped every 15 s
    interval: 15s
    input_series: &faults
      - {series: 'quorumlock_node_state{node="a",state="down"}', values: "1x60"}
      - {series: 'quorumlock_node_state{node="b",state="restarting"}', values: "1x60"}
      - {series: 'quorumlock_node_state{node="c",state="ready"}', values: "1x60"}
      - {series: 'quorumlock_node_state{instance="other",node="a",state="ready"}', values: "0x60"}
      - {series: 'quorumlock_node_state{instance="other",node="c",state="ready"}', values: "1x60"}
      - {series: 'quorumlock_node_state{instance="other",node="d",state="ready"}', values: "1x60"}
      - {series: 'quorumlock_grants_total{instance="other",margin="0"}', values: "0+1x60"}
      - {series: 'quorumlock_acquires_total{outcome="unavailable"}', values: "0+1x60"}
      - {series: 'quorumlock_node_drift_allowance_used_ratio{node="c"}', values: "0.7x60"}
      - {series: 'quorumlock_node_failures_total{node="c",kind="overloaded"}', values: "0+9x60"}
      # A single one must be heard of.
      - {series: 'quorumlock_unlocked_runs_total', values: "0x9 1x50"}
      - {series: 'quorumlock_losses_total{cause="expired"}', values: "0x9 1x50"}
      - {series: 'quorumlock_extension_lag_seconds_bucket{le="0.1"}', values: "0x60"}
      - {series: 'quorumlock_extension_lag_seconds_bucket{le="2"}', values: "0+1x60"}
      - {series: 'quorumlock_extension_lag_seconds_bucket{le="+Inf"}', values: "0+1x60"}
      - {series: 'quorumlock_acquire_wait_seconds_bucket{le="10"}', values: "0x60"}
      - {series: 'quorumlock_acquire_wait_seconds_bucket{le="30"}', values: "0+1x60"}
      - {series: 'quorumlock_acquire_wait_seconds_bucket{le="+Inf"}', values: "0+1x60"}
    promql_expr_test: &all_fire
      - expr: count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QuorumlockNodeDown"}', value: 1}
          - {labels: '{alertname="QuorumlockNodeBehind"}', value: 1}
          - {labels: '{alertname="QuorumlockNoReserve"}', value: 1}
          - {labels: '{alertname="QuorumlockUnavailable"}', value: 2}
          - {labels: '{alertname="QuorumlockRunsUnlocked"}', value: 1}
          - {labels: '{alertname="QuorumlockLost"}', value: 1}
          - {labels: '{alertname="QuorumlockExtensionsLate"}', value: 1}
          - {labels: '{alertname="QuorumlockRestarting"}', value: 1}
          - {labels: '{alertname="QuorumlockClockDrift"}', value: 1}
          - {labels: '{alertname="QuorumlockWaitsLong"}', value: 1}
  - name: faults, scraped every 60 s
    interval: 61s
    input_series: *faults
    promql_expr_test: *all_fire

  - name: nothing is wrong
    interval: 1m
    input_series:
      - {series: 'quorumlock_node_state{node="a",state="ready"}', values: "1x15"}
      - {series: 'quorumlock_node_state{node="a",state="down"}', values: "0x15"}
      - {series: 'quorumlock_node_drift_allowance_used_ratio{node="a"}', values: "0.4x15"}
      # A node was slow for a moment.
      - {series: 'quorumlock_grants_total{margin="0"}', values: "0x5 1x10"}
      - {series: 'quorumlock_grants_total{margin="2"}', values: "0+9x15"}
      - {series: 'quorumlock_acquires_total{outcome="contended"}', values: "0+9x15"}
      - {series: 'quorumlock_acquires_total{outcome="unavailable"}', values: "0x15"}
      - {series: 'quorumlock_unlocked_runs_total', values: "3x15"}
      - {series: 'quorumlock_losses_total{cause="max_hold"}', values: "0+1x15"}
      - {series: 'quorumlock_losses_total{cause="expired"}', values: "3x15"}
      - {series: 'quorumlock_extension_lag_seconds_bucket{le="0.1"}', values: "0+1x15"}
      - {series: 'quorumlock_extension_lag_seconds_bucket{le="+Inf"}', values: "0+1x15"}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS[15m])', eval_time: 15m, exp_samples: []}

  - name: a node falls behind in one burst
    interval: 15s
    input_series:
      - {series: 'quorumlock_node_failures_total{node="a",kind="overloaded"}', values: "0x9 500 900x50"}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[15m])', eval_time: 15m, exp_samples: []}

  - name: a node in a restart loop never has a vote
    interval: 20s
    input_series:
      - {series: 'quorumlock_node_state{node="a",state="down"}', values: "1 0 0 1 0 0 1 0 0 1 0 0 1 0 0"}
      - {series: 'quorumlock_node_state{node="a",state="restarting"}', values: "0 1 1 0 1 1 0 1 1 0 1 1 0 1 1"}
      - {series: 'quorumlock_node_state{node="a",state="ready"}', values: "0x14"}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertname="QuorumlockRestarting",alertstate="firing"}[4m]))
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorumlockRestarting"}', value: 1}

  - name: a node in a restart loop is trusted each time
    interval: 20s
    input_series:
      - {series: 'quorumlock_node_state{node="a",state="down"}', values: "0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0"}
      - {series: 'quorumlock_node_state{node="a",state="ready"}', values: "1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1"}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertname="QuorumlockRestarting",alertstate="firing"}[7m]))
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="QuorumlockRestarting"}', value: 1}

  - name: a leader has three of five nodes, until they are repaired
    interval: 61s
    input_series:
      - {series: 'quorumlock_node_state{node="a",state="ready"}', values: "1 0x7 1x7"}
      - {series: 'quorumlock_node_state{node="b",state="ready"}', values: "1 0x7 1x7"}
      - {series: 'quorumlock_node_state{node="c",state="ready"}', values: "1x16"}
      - {series: 'quorumlock_node_state{node="d",state="ready"}', values: "1x16"}
      - {series: 'quorumlock_node_state{node="e",state="ready"}', values: "1x16"}
      - {series: 'quorumlock_held_locks', values: "1x16"}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[5m]))
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QuorumlockNoReserve"}', value: 1}
      - expr: ALERTS
        eval_time: 10m
        exp_samples: []

  - name: a leader returns on a bare majority during a repair
    interval: 1m
    input_series:
      - {series: 'quorumlock_node_state{node="a",state="ready"}', values: "1 0x3 1x10"}
      - {series: 'quorumlock_node_state{node="b",state="ready"}', values: "1 0x3 1x10"}
      - {series: 'quorumlock_node_state{node="c",state="ready"}', values: "1x15"}
      - {series: 'quorumlock_node_state{node="a",state="down"}', values: "0 1x2 0x11"}
      - {series: 'quorumlock_node_state{node="a",state="restarting"}', values: "0x3 1 0x10"}
      - {series: 'quorumlock_held_locks', values: "1 0x3 1x10"}
      - {series: 'quorumlock_grants_total{margin="0"}', values: "0x4 1x10"}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QuorumlockNodeDown"}', value: 1}

  - name: three nodes restart in turn, and a standby takes over
    interval: 15s
    input_series:
      - {series: 'quorumlock_node_state{node="a",state="ready"}', values: "1x9 0x4 1x50"}
      - {series: 'quorumlock_node_state{node="a",state="restarting"}', values: "0x9 1x4 0x50"}
      - {series: 'quorumlock_node_state{node="b",state="ready"}', values: "1x14 0x4 1x50"}
      - {series: 'quorumlock_node_state{node="b",state="restarting"}', values: "0x14 1x4 0x50"}
      - {series: 'quorumlock_node_state{node="c",state="ready"}', values: "1x19 0x4 1x50"}
      - {series: 'quorumlock_node_state{node="c",state="restarting"}', values: "0x19 1x4 0x50"}
      - {series: 'quorumlock_held_locks', values: "1x60"}
      - {series: 'quorumlock_grants_total{margin="0"}', values: "0x9 1+1x14 15x35"}
      - {series: 'quorumlock_grants_total{margin="1"}', values: "0+1x9 9x14 10+1x35"}
      - {series: 'quorumlock_acquire_wait_seconds_bucket{le="10"}', values: "0x60"}
      - {series: 'quorumlock_acquire_wait_seconds_bucket{le="30"}', values: "0x9 1x50"}
      - {series: 'quorumlock_acquire_wait_seconds_bucket{le="+Inf"}', values: "0x9 1x50"}
    promql_expr_test:
      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples: []

  - name: an idle client last saw a bare majority, and a busy one has a single node
    interval: 1m
    input_series:
      - {series: 'quorumlock_node_state{instance="idle",node="a",state="ready"}', values: "0x10"}
      - {series: 'quorumlock_node_state{instance="idle",node="b",state="ready"}', values: "1x10"}
      - {series: 'quorumlock_node_state{instance="idle",node="c",state="ready"}', values: "1x10"}
      - {series: 'quorumlock_held_locks{instance="idle"}', values: "0x10"}
      - {series: 'quorumlock_node_state{instance="busy",node="d",state="ready"}', values: "1x10"}
      - {series: 'quorumlock_held_locks{instance="busy"}', values: "1x10"}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS[10m])', eval_time: 10m, exp_samples: []}
