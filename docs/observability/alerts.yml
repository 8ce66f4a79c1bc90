# Alert rules for Prometheus: what an operator must hear of. Each is shown firing on its fault by
# `scripts/demo --observe`. The thresholds in seconds fit the default ttl of 10 s; those of
# QuorumlockExtensionsLate should be about a twentieth and a tenth of yours.
groups:
  - name: quorumlock
    rules:
      - alert: QuorumlockNodeDown
        expr: max by (node) (quorumlock_node_state{state=~"down|suspect|excluded"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} serves no locks"
          description: "Repair it before others fail. quorumlock check says why."

      - alert: QuorumlockNoReserve
        # Of most grants. One slow node now and then is no reason.
        expr: >-
          count(
            sum by (instance) (increase(quorumlock_grants_total{margin="0"}[5m]))
            > 0.5 * sum by (instance) (increase(quorumlock_grants_total[5m]))
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Locks need every node that is left"
          description: "If one more node fails, no lock can be taken."

      - alert: QuorumlockUnavailable
        # Callers that wait for as long as it takes have no outcome: then the nodes tell.
        expr: >-
          sum by (outcome) (increase(quorumlock_acquires_total{outcome=~"unavailable|rejected"}[5m])) > 0
          or label_replace(count(
            2 * count by (instance) (min_over_time(quorumlock_node_state{state=~"down|suspect|excluded|restarting"}[2m]) > 0)
            >= count by (instance) (count by (instance, node) (quorumlock_node_state))
          ), "outcome", "no quorum", "", "")
        labels:
          severity: critical
        annotations:
          summary: "Locks cannot be taken: {{ $labels.outcome }}"
          description: "Too few nodes answer, or too many reject this client."

      - alert: QuorumlockRunsUnlocked
        expr: sum(increase(quorumlock_unlocked_runs_total[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Fail-open work runs without its lock"
          description: "The service goes on, and may do work twice. Its log names the cause, and so does quorumlock check."

      - alert: QuorumlockLost
        expr: sum by (cause) (increase(quorumlock_losses_total{cause!="max_hold"}[5m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "A lock was lost: {{ $labels.cause }}"
          description: "Check what its work did since, and find the cause."

      # Losses to come: the service is paused for too long, or its extensions find no quorum.
      - alert: QuorumlockExtensionsLate
        expr: >-
          histogram_quantile(0.99, sum by (le) (rate(quorumlock_extension_lag_seconds_bucket[5m]))) > 0.5
          or histogram_quantile(0.01, sum by (le) (rate(quorumlock_extension_validity_left_seconds_bucket[5m]))) < 1
        labels:
          severity: warning
        annotations:
          summary: "Extensions are late by {{ $value | humanizeDuration }}, or have so little time left"
          description: "Find what stops the process, or give it a longer ttl."

      # Longer than restart_delay: nodes that restart again and again, or several at once.
      - alert: QuorumlockRestarting
        expr: max by (node) (quorumlock_node_state{state="restarting"}) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} has no vote since it restarted"
          description: "The restart guard lets it vote when every lease that it may have forgotten is over."

      # By instance too: if one instance reports all nodes, its own clock is the odd one.
      - alert: QuorumlockClockDrift
        expr: max by (instance, node) (quorumlock_node_drift_allowance_used_ratio) > 0.5
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.node }} uses {{ $value | humanizePercentage }} of the drift allowance"
          description: "Run quorumlock check --drift on {{ $labels.instance }}. Repair the time daemon, or raise drift.factor."

      - alert: QuorumlockWaitsLong
        expr: histogram_quantile(0.99, sum by (le) (rate(quorumlock_acquire_wait_seconds_bucket[5m]))) > 10
        labels:
          severity: info
        annotations:
          summary: "Callers wait {{ $value | humanizeDuration }} for locks"
          description: "A lock is held for long, or too many want the same one."
