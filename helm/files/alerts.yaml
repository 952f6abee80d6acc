# Prometheus alerting rules for redrive. prometheusrule.yaml is generated from this file: see docs/metrics.md.
#
# Every process reports the state of a pipeline, so the rules aggregate those series. The optional `namespace` label
# separates deployments of the same app. Alerts on one process keep the optional `pod` label.
groups:
  - name: redrive
    rules:
      - alert: RedriveRecordsLost
        expr: max by (namespace, app, pipeline) (redrive_pipeline_condition{state="LOST"}) == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has lost records"
          description: "Records were deleted from Kafka before redrive processed them."
          runbook_url: docs/runbooks/records-lost.md

      - alert: RedriveRetentionRisk
        expr: max by (namespace, app, pipeline) (redrive_pipeline_condition{state="RETENTION_RISK"}) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} may lose records to retention"
          description: "The backlog will not drain before retention deletes it, keeps growing, or is halted with half of its retention time used."
          runbook_url: docs/runbooks/retention-risk.md

      - alert: RedriveStopped
        expr: max by (namespace, app, pipeline) (redrive_pipeline_condition{state="STOPPED"}) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has no running worker"
          description: "No worker of the pipeline has sent a heartbeat for 2 minutes."
          runbook_url: docs/runbooks/stopped.md

      # When the last process stops, its series disappear and no other alert can fire.
      - alert: RedriveMetricsGone
        expr: |
          max by (namespace, app) (max_over_time(redrive_build_info[1d]))
          unless on (namespace, app) redrive_build_info
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No metrics from any process of {{ $labels.app }}"
          description: "An app that was scraped within the last day has had no metrics for 5 minutes."
          runbook_url: docs/runbooks/metrics-gone.md

      - alert: RedriveBlocked
        expr: max by (namespace, app, pipeline) (redrive_pipeline_condition{state="BLOCKED"}) == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has blocked tasks"
          description: "At least one task has been blocked for 5 minutes."
          runbook_url: docs/runbooks/blocked.md

      - alert: RedriveStalled
        expr: |
          max by (namespace, app, pipeline) (redrive_pipeline_condition{state="STALLED"}) == 1
          unless max by (namespace, app, pipeline) (redrive_pipeline_condition{state=~"STOPPED|BLOCKED|PAUSED"}) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has due records but is not committing"
          description: "Records have been due for 3 minutes without a commit, although the pipeline is not stopped, blocked or paused."
          runbook_url: docs/runbooks/stalled.md

      - alert: RedriveLsoStuck
        expr: max by (namespace, app, pipeline) (redrive_pipeline_condition{state="LSO_STUCK"}) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} cannot read past an open transaction"
          description: "An open transaction has kept the last stable offset (LSO) of a partition from advancing for 3 minutes."
          runbook_url: docs/runbooks/lso-stuck.md

      # The 1m range covers a circuit breaker that tries to close and reopens. PAUSED excludes workers without tasks.
      - alert: RedriveBreakerOpen
        expr: |
          max by (namespace, app, pipeline, state) (max_over_time(redrive_breaker_state{state!~"closed|closing"}[1m])) == 1
          and on (namespace, app, pipeline) max_over_time(redrive_pipeline_condition{state="PAUSED"}[1m]) == 1
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has an open circuit breaker: {{ $labels.state }}"
          description: "A circuit breaker has been open, or has kept reopening, for more than 2 minutes."
          runbook_url: docs/runbooks/breaker-open.md

      # A gauge, not a rate: a whole backlog can fail before the first scrape, and an open circuit breaker makes few calls.
      - alert: RedriveNothingSucceeds
        expr: max by (namespace, app, pipeline) (redrive_consecutive_failures) >= 10
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }}: the last {{ $value }} calls failed"
          description: "At least 10 calls in a row have failed, and no call has succeeded for 2 minutes."
          runbook_url: docs/runbooks/nothing-succeeds.md

      # Uses the value, not increase(): a violation can happen before the first scrape.
      - alert: RedriveInvariantBroken
        expr: max by (namespace, app, pipeline, instance, pod, id) (max_over_time(redrive_invariant_violations_total[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} violated invariant {{ $labels.id }} on {{ or $labels.pod $labels.instance }}"
          description: "An internal consistency check failed. This is a bug in redrive."
          runbook_url: docs/runbooks/invariant-broken.md

      # Case metrics exist only while every task has an owner that has loaded its cases. last_over_time covers a rebalance.
      - alert: RedriveEvidenceExpires
        expr: min by (namespace, app, pipeline) (last_over_time(redrive_case_evidence_expires_seconds[10m])) < 48 * 3600
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} may lose an unresolved dead letter to retention in {{ $value | humanizeDuration }}"
          description: "Within 48 hours, retention may delete the dead letter of an unresolved case or the source record that it refers to."
          runbook_url: docs/runbooks/evidence-expires.md

      - alert: RedriveEvidenceLost
        expr: max by (namespace, app, pipeline) (last_over_time(redrive_cases{state="evidence-lost"}[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has unresolved dead letters past their retention: {{ $value }}"
          description: "The dead letter of an unresolved case, or the source record that it refers to, is past its retention."
          runbook_url: docs/runbooks/evidence-lost.md

      # Not grouped by state: claiming a case would resolve one alert and start another.
      - alert: RedriveCaseTooOld
        expr: |
          max by (namespace, app, pipeline) (
            last_over_time(redrive_case_oldest_seconds{state=~"open|claimed|replaying"}[10m])
          ) > 3 * 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has an unresolved dead letter that is {{ $value | humanizeDuration }} old"
          description: "A dead letter has been unresolved for more than 3 days."
          runbook_url: docs/runbooks/case-too-old.md

      # Records that wait for max-open are late on purpose. RedriveRetentionRisk and RedriveStalled still apply.
      # The threshold of BEHIND includes a long handler timeout.
      - alert: RedriveDueLagHigh
        expr: |
          max by (namespace, app, pipeline, lane) (redrive_due_lag_seconds) > 120
          unless on (namespace, app, pipeline) max by (namespace, app, pipeline) (redrive_pipeline_condition{state="BEHIND"}) == 0
          unless on (namespace, app, pipeline) redrive_jobs_full_tasks > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} is {{ $value | humanizeDuration }} behind in {{ $labels.lane }}"
          description: "The consumer lag of a lane, counting only due records, has been above 2 minutes for 5 minutes."
          runbook_url: docs/runbooks/due-lag-high.md

      - alert: RedriveSourceTrouble
        expr: |
          max by (namespace, app, pipeline) (redrive_source_topics_in_trouble) > 0
          or max by (namespace, app, pipeline) (redrive_source_topics) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has a source topic in trouble, or none at all"
          description: "For 5 minutes, a source topic has been missing, deleted, forbidden or unavailable, or has lost records, or no topic has matched."
          runbook_url: docs/runbooks/source-trouble.md

      - alert: RedrivePartyFailing
        expr: max by (namespace, app, pipeline, party_kind, party) (redrive_problem{kind=~".+-failing|key-blocked"}) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }}: {{ $labels.party_kind }} {{ $labels.party }} is failing"
          description: "For 2 minutes, the calls of one tenant, server or source topic have failed or hung while others succeed, or a key has been blocked."
          runbook_url: docs/runbooks/party-failing.md

      # While no call succeeds, the failure is either a single one or that of RedriveNothingSucceeds.
      - alert: RedriveHandlerDegraded
        expr: >-
          max by (namespace, app, pipeline, kind) (redrive_problem{kind=~"failing|handler-slow"}) == 1
          unless on (namespace, app, pipeline) max by (namespace, app, pipeline) (min_over_time(redrive_consecutive_failures[2m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has a degraded handler ({{ $labels.kind }})"
          description: "For 10 minutes, a part of the calls has failed, or the handler has been so much slower than usual that records are late."
          runbook_url: docs/runbooks/handler-degraded.md

      # The range covers a rebalance, in which no worker reports the keys of a task.
      - alert: RedriveKeyStopped
        expr: max by (namespace, app, pipeline) (max_over_time(redrive_stopped_keys[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has keys that are stopped by dead letters: {{ $value }}"
          description: "The later records of each key wait until an operator replays or closes its case."
          runbook_url: docs/runbooks/key-stopped.md

      - alert: RedriveLatenessHigh
        expr: |
          histogram_quantile(0.99, sum by (namespace, app, pipeline, lane, le) (
            rate(redrive_delivery_lateness_seconds_bucket{lane=~"retry.+"}[5m])
          )) > 30
          unless on (namespace, app, pipeline) redrive_jobs_full_tasks > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} runs retries late in {{ $labels.lane }}"
          description: "For 10 minutes, more than 1% of a tier's retries have started over 30 s after their due time."
          runbook_url: docs/runbooks/lateness-high.md

      # Uses the fate label: a redrive_dead_letters_total series starts above 0, so rate() misses its first records.
      - alert: RedriveDeadLetterRate
        expr: |
          sum by (namespace, app, pipeline) (rate(redrive_records_total{fate="dead-letter"}[10m]))
          / sum by (namespace, app, pipeline) (rate(redrive_records_total{fate=~"emit|dead-letter"}[10m])) > 0.01
          unless on (namespace, app, pipeline) redrive_records_total{fate="returned"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} sends {{ $value | humanizePercentage }} of its records to the DLQ"
          description: "More than 1% of the records that finished in the last 10 minutes went to the DLQ."
          runbook_url: docs/runbooks/dead-letter-rate.md

      - alert: RedriveWorkerNotReady
        expr: min by (namespace, app, instance, pod) (redrive_ready) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} of {{ $labels.app }} is not ready"
          description: "A running process has failed its readiness check for 5 minutes."
          runbook_url: docs/runbooks/worker-not-ready.md

      - alert: RedriveProducerReinits
        expr: sum by (namespace, app, pipeline, instance, pod) (increase(redrive_producer_reinits_total[15m])) > 5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} keeps recreating its producers on {{ or $labels.pod $labels.instance }}"
          description: "A process has recreated a pipeline's transactional producers more than 5 times in 15 minutes."
          runbook_url: docs/runbooks/producer-reinits.md

      # Uses redrive_tasks: redrive_restore_seconds records a restore only after it has finished.
      - alert: RedriveRestoreSlow
        expr: sum by (namespace, app, pipeline, instance, pod) (redrive_tasks{state="restoring"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} is still restoring tasks on {{ or $labels.pod $labels.instance }}"
          description: "A process has been restoring task state for 5 minutes."
          runbook_url: docs/runbooks/restore-slow.md

      # The brokers are unreachable, the measurement is old, or there is none (the lost-records gauge needs offsets).
      - alert: RedriveLagNotMeasured
        expr: |
          max by (namespace, app, pipeline, instance, pod) (redrive_pipeline_condition{state="UNKNOWN"}) == 1
          or time() - max by (namespace, app, pipeline, instance, pod) (redrive_lag_refreshed_timestamp_seconds) > 120
          or max by (namespace, app, pipeline, instance, pod) (
            (redrive_tasks or redrive_live_workers)
            unless on (namespace, app, pipeline, instance, pod) redrive_unacknowledged_lost_records
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} cannot measure the lag of {{ $labels.app }}/{{ $labels.pipeline }}"
          description: "A process has been unable to measure consumer lag for 5 minutes."
          runbook_url: docs/runbooks/lag-not-measured.md
