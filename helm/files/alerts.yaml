# Prometheus alerting rules for redrive. prometheusrule.yaml is generated from this file: see docs/metrics.md.
#
# The optional `namespace` label separates deployments of the same app. Alerts on one process keep the optional `pod` label.
# The Helm chart can replace a number that has the comment `threshold`.
groups:
  - name: redrive
    # A page is due within 2 minutes: up to 30 s each for the detection, the scrape, the evaluation and `for`.
    interval: 15s
    # The order matters. A rule sees what the rules above it have recorded or fired in the same evaluation.
    rules:
      # The processes that reach the brokers and have a current report. The comparison with 30 s ago tolerates clock skew.
      # A problem of several pipelines is counted in only one of them. The others have its state.
      - record: redrive:measuring
        expr: |
          max by (namespace, app, pipeline, instance, pod) (
            redrive_lag_refreshed_timestamp_seconds unless (
              timestamp(redrive_lag_refreshed_timestamp_seconds) - redrive_lag_refreshed_timestamp_seconds > 30
              and redrive_lag_refreshed_timestamp_seconds == redrive_lag_refreshed_timestamp_seconds offset 30s
            )
          )
          unless on (namespace, app, pipeline, instance, pod) (redrive_problems{kind="unknown"} or redrive_pipeline_state{state="UNKNOWN"} == 1)

      # The causes in each pipeline, as those processes report them. If there is no such process, the only one is `unknown`.
      # After a page for that, the workers get a minute to rejoin their group.
      # redrive_problem has `stopped` for each affected pipeline, whose alert can have its own settings.
      - record: redrive:problems
        expr: |
          max by (namespace, app, pipeline, kind, severity) (
            (redrive_problems or redrive_problem{kind="stopped"}) and on (namespace, app, pipeline, instance, pod) redrive:measuring
          )
          unless on (namespace, app, pipeline) (
            max_over_time(redrive:problems{kind="unknown"}[1m])
            and on (namespace, app) max_over_time(ALERTS{alertname="RedriveLagNotMeasured",alertstate="firing"}[1m])
          )
          or label_replace(label_replace(
            group by (namespace, app, pipeline) (redrive_lag_refreshed_timestamp_seconds or redrive_tasks) unless on (namespace, app, pipeline) redrive:measuring,
            "kind", "unknown", "", ""), "severity", "critical", "", "")

      # The pipelines in which a problem can be invisible, because a worker is down or has not loaded its state.
      - record: redrive:restarting
        expr: |
          group by (namespace, app, pipeline) (last_over_time(redrive_live_workers[10m]))
          unless on (namespace, app, pipeline) (redrive_live_workers > 0 and on (namespace, app, pipeline, instance, pod) redrive:measuring)
          or group by (namespace, app, pipeline) (redrive_tasks{state="restoring"} > 0)
          or group by (namespace, app, pipeline) (redrive:problems{kind="worker-lost",severity="critical"})

      # Recent problems whose end is not certain: during a restart or a rebalance, or while a circuit breaker tries to close.
      # They keep an alert firing, but start none.
      - record: redrive:unconfirmed
        expr: |
          last_over_time(redrive:problems[10m]) and on (namespace, app, pipeline) (
            max_over_time(redrive:restarting[35s])
            or redrive_pipeline_state{state="BLOCKED"} == 1 and on (namespace, app, pipeline, instance, pod) redrive:measuring
            or max_over_time(redrive:problems{kind="unknown"}[1m])
            and on (namespace, app) max_over_time(ALERTS{alertname="RedriveLagNotMeasured",alertstate="firing"}[1m])
          )
          or last_over_time(redrive:problems{kind=~".*failing|calls-hung|breaker-open"}[50s])
          and on (namespace, app, pipeline) redrive_breaker_state{state="closing"} == 1

      # When the last process stops, its series disappear and no other alert can start.
      - alert: RedriveMetricsGone
        expr: |
          max by (namespace, app) (max_over_time(redrive_build_info[1d]))
          unless on (namespace, app) redrive_build_info
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No metrics from any process of {{ $labels.app }}"
          description: "Every process of an app that was scraped within the last day is down, or Prometheus cannot reach it."
          runbook_url: docs/runbooks/metrics-gone.md

      # This alert and the next are for the whole app, because their causes affect all its pipelines.
      - alert: RedriveLagNotMeasured
        expr: |
          count by (namespace, app) (
            max by (namespace, app, pipeline) (redrive:problems{kind="unknown",severity="critical"})
            or max by (namespace, app, pipeline) (redrive:unconfirmed{kind="unknown"} unless on (namespace, app, pipeline) redrive:measuring)
            and on (namespace, app) ALERTS{alertname="RedriveLagNotMeasured",alertstate="firing"}
          )
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }} cannot reach the brokers or measure its lag (pipelines: {{ $value }})"
          description: "No process has a current report of these pipelines, so their other problems are unknown."
          runbook_url: docs/runbooks/lag-not-measured.md

      # The offset leaves a process 30 s to restart.
      - alert: RedriveStopped
        expr: |
          count by (namespace, app) (
            max by (namespace, app, pipeline) (
              redrive:problems{kind="stopped",severity="critical"}
              and on (namespace, app, pipeline) redrive:problems{kind="stopped"} offset 30s
            )
            or max by (namespace, app, pipeline) (
              redrive:problems{kind="stopped"}
              or redrive:unconfirmed{kind="stopped"} unless on (namespace, app, pipeline) redrive:measuring
            )
            and on (namespace, app) ALERTS{alertname="RedriveStopped",alertstate="firing"}
          )
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }} has no running worker (pipelines: {{ $value }})"
          description: "No worker of these pipelines sends heartbeats."
          runbook_url: docs/runbooks/stopped.md

      - alert: RedriveRecordsLost
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind="records-lost",severity="critical"})
          or max by (namespace, app, pipeline) (redrive:unconfirmed{kind="records-lost",severity="critical"})
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveRecordsLost",alertstate="firing"}
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has lost records"
          description: "Records were deleted from Kafka before redrive processed them."
          runbook_url: docs/runbooks/records-lost.md

      # Uses the value, not increase(): a violation can happen before the first scrape, and the process can exit soon after.
      - alert: RedriveInvariantBroken
        expr: max by (namespace, app, pipeline, id) (max_over_time(redrive_invariant_violations_total[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} violated invariant {{ $labels.id }}"
          description: "An internal consistency check failed. This is a bug in redrive."
          runbook_url: docs/runbooks/invariant-broken.md

      # In a rolling restart, a new process cannot tell how long a task has had no worker. The others report a warning.
      # The tasks of a killed worker get 30 s more, because they move only after the session timeout of 45 s.
      - alert: RedriveBlocked
        expr: |
          max by (namespace, app, pipeline) (
            redrive:problems{kind="blocked",severity="critical"} unless on (namespace, app, pipeline) redrive:problems{kind="blocked",severity="warning"}
            or redrive:problems{kind="worker-lost",severity="critical"} and redrive:problems{kind="worker-lost",severity="critical"} offset 30s
            unless on (namespace, app, pipeline) redrive:problems{kind="stopped"}
          )
          or max by (namespace, app, pipeline) (redrive:problems{kind="blocked"} or redrive:unconfirmed{kind="blocked",severity="critical"})
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveBlocked",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has blocked tasks"
          description: "At least one task cannot continue, or no worker has taken it over."
          runbook_url: docs/runbooks/blocked.md

      # An outage changes its kind as calls time out and circuit breakers open. Of the next three alerts, the first to fire
      # covers it until its end.
      - alert: RedriveNothingSucceeds
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind=~"failing|calls-hung",severity="critical"})
          unless on (namespace, app, pipeline) ALERTS{alertname=~"Redrive(PartyDown|BreakerOpen)",alertstate="firing"}
          or max by (namespace, app, pipeline) (
            redrive:problems{kind=~".*failing|calls-hung|breaker-open",severity="critical"}
            or redrive:unconfirmed{kind=~".*failing|calls-hung|breaker-open",severity="critical"}
          ) and on (namespace, app, pipeline) ALERTS{alertname="RedriveNothingSucceeds",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The handler of {{ $labels.app }}/{{ $labels.pipeline }} is down: its calls fail or hang"
          description: "Few or none of the calls succeed. Records wait, are retried or go to the DLQ."
          runbook_url: docs/runbooks/nothing-succeeds.md

      - alert: RedrivePartyDown
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind=~"server-failing|topic-failing|tenant-failing",severity="critical"})
          unless on (namespace, app, pipeline) ALERTS{alertname=~"Redrive(NothingSucceeds|BreakerOpen)",alertstate="firing"}
          or max by (namespace, app, pipeline) (
            redrive:problems{kind=~".*failing|calls-hung|breaker-open",severity="critical"}
            or redrive:unconfirmed{kind=~".*failing|calls-hung|breaker-open",severity="critical"}
          ) and on (namespace, app, pipeline) ALERTS{alertname="RedrivePartyDown",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has an outage of one server, source topic or tenant"
          description: "A server is failing, or the failures of a source topic or tenant block other work or risk a loss."
          runbook_url: docs/runbooks/party-down.md

      - alert: RedriveBreakerOpen
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind="breaker-open",severity="critical"})
          unless on (namespace, app, pipeline) ALERTS{alertname=~"Redrive(NothingSucceeds|PartyDown)",alertstate="firing"}
          or max by (namespace, app, pipeline) (
            redrive:problems{kind=~".*failing|calls-hung|breaker-open",severity="critical"}
            or redrive:unconfirmed{kind=~".*failing|calls-hung|breaker-open",severity="critical"}
          ) and on (namespace, app, pipeline) ALERTS{alertname="RedriveBreakerOpen",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has an open circuit breaker"
          description: "A circuit breaker is open without an outage of the handler, as after a flood of dead letters."
          runbook_url: docs/runbooks/breaker-open.md

      # Keys that an outage has stopped page when the outage ends.
      - alert: RedriveKeyStopped
        expr: |
          max by (namespace, app, pipeline) (redrive_stopped_keys and on (namespace, app, pipeline, instance, pod) redrive:measuring) > 0 # threshold
          and on (namespace, app, pipeline) (
            redrive:problems{kind="key-stopped",severity="critical"}
            unless on (namespace, app, pipeline) ALERTS{alertname=~"Redrive(NothingSucceeds|PartyDown|BreakerOpen)",alertstate="firing"}
            or ALERTS{alertname="RedriveKeyStopped",alertstate="firing"}
          )
          or max by (namespace, app, pipeline) (max_over_time(redrive_stopped_keys[10m]))
          and on (namespace, app, pipeline) redrive:unconfirmed{kind="key-stopped"}
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveKeyStopped",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has keys that are stopped by dead letters: {{ $value }}"
          description: "The later records of each key wait until an operator replays or closes its case."
          runbook_url: docs/runbooks/key-stopped.md

      # RedriveRecordsLost covers the trouble `records-deleted`.
      - alert: RedriveSourceTrouble
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind="source-trouble",severity="critical"})
          unless max by (namespace, app, pipeline) (redrive:problems{kind="source-trouble"})
          <= count by (namespace, app, pipeline) (max by (namespace, app, pipeline, topic) (redrive_source_trouble{trouble="records-deleted"}))
          or max by (namespace, app, pipeline) (redrive:unconfirmed{kind="source-trouble",severity="critical"})
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveSourceTrouble",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} cannot copy a source topic"
          description: "A source topic is forbidden or unavailable, or a worker reports why it waits."
          runbook_url: docs/runbooks/source-trouble.md

      - alert: RedriveWorkerError
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind="worker-error",severity="critical"})
          unless on (namespace, app, pipeline) redrive:problems{kind=~"blocked|source-trouble|failing|breaker-open",severity="critical"}
          unless on (namespace, app, pipeline) ALERTS{alertname="RedriveInvariantBroken",alertstate="firing"}
          or max by (namespace, app, pipeline) (redrive:unconfirmed{kind="worker-error",severity="critical"})
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveWorkerError",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A worker of {{ $labels.app }}/{{ $labels.pipeline }} has an error that needs an operator"
          description: "`redrive status` shows the error and its remedy."
          runbook_url: docs/runbooks/worker-error.md

      # This problem and the next take a minute to detect, so their alerts do not wait.
      - alert: RedriveLsoStuck
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind="lso-stuck",severity="critical"})
          or max by (namespace, app, pipeline) (redrive:unconfirmed{kind="lso-stuck",severity="critical"})
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveLsoStuck",alertstate="firing"}
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} cannot read past an open transaction"
          description: "An open transaction keeps the last stable offset (LSO) of a partition from advancing."
          runbook_url: docs/runbooks/lso-stuck.md

      # After another problem has ended, the first commit can take a moment.
      - alert: RedriveStalled
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind="stalled",severity="critical"})
          unless on (namespace, app, pipeline) max_over_time(redrive:problems{kind=~"stopped|paused|blocked"}[1m])
          unless on (namespace, app, pipeline) max_over_time(redrive:problems{kind=~"worker-.+|lso-stuck|.*failing|calls-hung|breaker-open",severity="critical"}[1m])
          or max by (namespace, app, pipeline) (redrive:problems{kind="stalled"} or redrive:unconfirmed{kind="stalled"})
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveStalled",alertstate="firing"}
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has due records but is not committing"
          description: "Records are due, nothing is committed, and no other problem explains it."
          runbook_url: docs/runbooks/stalled.md

      - alert: RedriveRetentionRisk
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind="retention-risk",severity="critical"})
          unless on (namespace, app, pipeline) redrive:problems{kind=~"stalled|lso-stuck"}
          or max by (namespace, app, pipeline) (redrive:unconfirmed{kind="retention-risk",severity="critical"})
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveRetentionRisk",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} may lose records to retention"
          description: "The backlog will not drain before retention deletes it, or keeps growing."
          runbook_url: docs/runbooks/retention-risk.md

      # Every other kind. Any problem is critical if one of its effects is, such as a pause that outlasts the retention.
      - alert: RedriveCriticalProblem
        expr: |
          max by (namespace, app, pipeline, kind) (redrive:problems{severity="critical",
            kind!~"unknown|stopped|records-lost|blocked|worker-lost|worker-error|.*failing|calls-hung|breaker-open|key-stopped|source-trouble|lso-stuck|stalled|retention-risk"})
          or max by (namespace, app, pipeline, kind) (redrive:unconfirmed{severity="critical"})
          and on (namespace, app, pipeline, kind) ALERTS{alertname="RedriveCriticalProblem",alertstate="firing"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has a critical problem: {{ $labels.kind }}"
          description: "The problem blocks work or may lead to a loss. `redrive status` shows it with its effects."
          runbook_url: docs/runbooks/critical-problem.md

      # Case metrics exist only while every task has an owner that has loaded its cases. last_over_time covers a rebalance.
      - alert: RedriveEvidenceLost
        expr: |
          max by (namespace, app, pipeline) (
            redrive_cases{state="evidence-lost"}
            or last_over_time(redrive_cases{state="evidence-lost"}[10m]) unless on (namespace, app, pipeline) redrive_cases
          ) > 0 # threshold
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has unresolved dead letters past their retention: {{ $value }}"
          description: "The dead letter of an unresolved case, or the source record that it refers to, is past its retention."
          runbook_url: docs/runbooks/evidence-lost.md

      - alert: RedriveEvidenceExpires
        expr: |
          min by (namespace, app, pipeline) (
            redrive_case_evidence_expires_seconds
            or last_over_time(redrive_case_evidence_expires_seconds[10m]) unless on (namespace, app, pipeline) redrive_cases
          ) < 172800 # threshold
          unless on (namespace, app, pipeline) ALERTS{alertname="RedriveEvidenceLost",alertstate="firing"}
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} may lose an unresolved dead letter to retention in {{ $value | humanizeDuration }}"
          description: "Retention may soon delete the dead letter of an unresolved case, or the source record that it refers to."
          runbook_url: docs/runbooks/evidence-expires.md

      # It keeps firing while the only other worker restarts.
      - alert: RedriveWorkerLost
        expr: |
          max by (namespace, app, pipeline) (redrive:problems{kind="worker-lost",severity="warning"})
          unless on (namespace, app, pipeline) redrive:problems{kind="stopped"}
          or max by (namespace, app, pipeline) (redrive:problems{kind="stopped"})
          and on (namespace, app, pipeline) ALERTS{alertname="RedriveWorkerLost",alertstate="firing"}
          unless on (namespace, app) ALERTS{alertname="RedriveStopped",alertstate="firing"}
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }} has processes that stopped without a shutdown: {{ $value }}"
          description: "A process was killed, has crashed or hangs. Other workers have taken over its tasks."
          runbook_url: docs/runbooks/worker-lost.md

      - alert: RedriveOpenCases
        expr: |
          sum by (namespace, app, pipeline) (max by (namespace, app, pipeline, state) (
            last_over_time(redrive_cases{state=~"open|claimed"}[10m])
          )) > 0 # threshold
          and on (namespace, app, pipeline) (redrive:problems{kind="dead-letters",severity="warning"} or redrive:unconfirmed{kind="dead-letters"})
          unless on (namespace, app, pipeline) redrive:problems{kind=~".*failing|calls-hung|breaker-open",severity="critical"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has open dead letters: {{ $value }}"
          description: "Dead letters wait until an operator replays or closes their cases."
          runbook_url: docs/runbooks/open-cases.md

      # Not grouped by state: claiming a case would resolve one alert and start another.
      - alert: RedriveCaseTooOld
        expr: |
          max by (namespace, app, pipeline) (
            redrive_case_oldest_seconds{state=~"open|claimed|replaying"}
            or last_over_time(redrive_case_oldest_seconds{state=~"open|claimed|replaying"}[10m]) unless on (namespace, app, pipeline) redrive_cases
          ) > 259200 # threshold
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has an unresolved dead letter that is {{ $value | humanizeDuration }} old"
          description: "Nothing retries a dead letter automatically."
          runbook_url: docs/runbooks/case-too-old.md

      - alert: RedrivePartyFailing
        expr: |
          max by (namespace, app, pipeline, party_kind, party) (
            redrive_problem == 1
            and on (namespace, app, pipeline, kind) redrive:problems{kind=~"server-failing|topic-failing|tenant-failing|key-blocked",severity="warning"}
          )
          unless on (namespace, app, pipeline) redrive:problems{severity="critical",kind!~"records-lost|key-stopped"}
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }}: {{ $labels.party_kind }} {{ $labels.party }} is failing"
          description: "The calls of one tenant or source topic fail or hang while others succeed, or a key is blocked."
          runbook_url: docs/runbooks/party-failing.md

      - alert: RedriveHandlerDegraded
        expr: |
          max by (namespace, app, pipeline, kind) (redrive:problems{kind=~"failing|handler-slow",severity="warning"})
          unless on (namespace, app, pipeline) redrive:problems{severity="critical",kind!~"records-lost|key-stopped"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has a degraded handler ({{ $labels.kind }})"
          description: "A part of the calls fails, or the handler is much slower than usual."
          runbook_url: docs/runbooks/handler-degraded.md

      # Every other kind, except for restarts, pauses and skipped failures of other consumer groups, which are routine.
      - alert: RedriveNeedsAttention
        expr: |
          max by (namespace, app, pipeline, kind) (redrive:problems{severity="warning",
            kind!~"stopped|blocked|worker-lost|dead-letters|.*failing|key-blocked|handler-slow|behind|paused|tenant-paused|failures-skipped"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} has a warning: {{ $labels.kind }}"
          description: "`redrive status` shows the problem and its remedy."
          runbook_url: docs/runbooks/needs-attention.md

      # Records that wait for max-open are late on purpose. The problem `behind` allows for a long handler timeout.
      - alert: RedriveDueLagHigh
        expr: |
          max by (namespace, app, pipeline, lane) (redrive_due_lag_seconds) > 120 # threshold
          and on (namespace, app, pipeline) redrive:problems{kind=~"behind|paused|tenant-paused"}
          unless on (namespace, app, pipeline) redrive_jobs_full_tasks > 0
          unless on (namespace, app, pipeline) redrive:problems{severity="critical",kind!~"records-lost|key-stopped"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} is {{ $value | humanizeDuration }} behind in {{ $labels.lane }}"
          description: "The consumer lag of due records is high, and no other problem than a pause explains it."
          runbook_url: docs/runbooks/due-lag-high.md

      - alert: RedriveLatenessHigh
        expr: |
          histogram_quantile(0.99, sum by (namespace, app, pipeline, lane, le) (
            rate(redrive_delivery_lateness_seconds_bucket{lane=~"retry.+"}[5m])
          )) > 30 # threshold
          unless on (namespace, app, pipeline) redrive_jobs_full_tasks > 0
          unless on (namespace, app, pipeline) redrive:problems{kind=~".*failing|handler-slow|behind|paused|tenant-paused"}
          unless on (namespace, app, pipeline) redrive:problems{severity="critical",kind!~"records-lost|key-stopped"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} runs retries late in {{ $labels.lane }}"
          description: "The slowest 1% of a tier's retries start long after their due time."
          runbook_url: docs/runbooks/lateness-high.md

      # Uses the `fate` label: a redrive_dead_letters_total series starts above 0, so rate() misses its first records.
      - alert: RedriveDeadLetterRate
        expr: |
          sum by (namespace, app, pipeline) (rate(redrive_records_total{fate="dead-letter"}[10m]))
          / sum by (namespace, app, pipeline) (rate(redrive_records_total{fate=~"emit|dead-letter"}[10m])) > 0.01 # threshold
          unless on (namespace, app, pipeline) redrive_records_total{fate="returned"}
          unless on (namespace, app, pipeline) redrive:problems{kind=~".*failing"}
          unless on (namespace, app, pipeline) max_over_time(redrive:problems{kind=~".*failing|calls-hung|breaker-open|key-stopped",severity="critical"}[10m])
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} sends {{ $value | humanizePercentage }} of its records to the DLQ"
          description: "Too many of the records that finished in the last 10 minutes went to the DLQ."
          runbook_url: docs/runbooks/dead-letter-rate.md

      - alert: RedriveWorkerNotReady
        expr: |
          min by (namespace, app, instance, pod) (redrive_ready) == 0
          unless on (namespace, app) redrive:problems{severity="critical",kind!~"records-lost|key-stopped"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} of {{ $labels.app }} is not ready"
          description: "A running process fails its readiness check."
          runbook_url: docs/runbooks/worker-not-ready.md

      - alert: RedriveProcessNotMeasuring
        expr: |
          group by (namespace, app, pipeline, instance, pod) (redrive_lag_refreshed_timestamp_seconds or redrive_tasks)
          unless on (namespace, app, pipeline, instance, pod) redrive:measuring
          unless on (namespace, app, pipeline) redrive:problems{kind="unknown"}
          unless on (namespace, app, instance, pod) redrive_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} cannot measure the lag of {{ $labels.app }}/{{ $labels.pipeline }}"
          description: "One process has no current report, while others have."
          runbook_url: docs/runbooks/process-not-measuring.md

      - alert: RedriveProducerReinits
        expr: |
          sum by (namespace, app, pipeline, instance, pod) (increase(redrive_producer_reinits_total[15m])) > 5 # threshold
          unless on (namespace, app, pipeline) max_over_time(redrive:problems{severity="critical",kind!~"records-lost|key-stopped"}[15m])
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} keeps recreating its producers on {{ or $labels.pod $labels.instance }}"
          description: "A process has recreated a pipeline's transactional producers too often in the last 15 minutes."
          runbook_url: docs/runbooks/producer-reinits.md

      # Uses redrive_tasks: redrive_restore_seconds records a restore only after it has finished.
      - alert: RedriveRestoreSlow
        expr: |
          sum by (namespace, app, pipeline, instance, pod) (redrive_tasks{state="restoring"}) > 0 # threshold
          unless on (namespace, app, pipeline) redrive:problems{severity="critical",kind!~"records-lost|key-stopped"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.pipeline }} is still restoring tasks on {{ or $labels.pod $labels.instance }}"
          description: "Tasks process no records until their state is restored."
          runbook_url: docs/runbooks/restore-slow.md
