# Prometheus alert rules for Weir. They expect one scrape job, named "weir", for all servers of a cluster.
# See docs/operations/metrics.md.
groups:
  - name: weir
    rules:
      - alert: WeirServerDown
        expr: up{job="weir"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Server {{ $labels.instance }} does not answer."
          description: "Check the process and read its log."
      - alert: WeirNoLeader
        # Only the leader exports the second metric.
        expr: count by (job) (weir_raft_term) unless count by (job) (weir_jobs_with_omitted_series)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No JobManager is the leader."
          description: "Start a majority of the JobManagers."
      - alert: WeirJobRestarting
        expr: increase(weir_job_restarts_total[15m]) > 3
        labels: { severity: critical }
        annotations:
          summary: "Job {{ $labels.job_name }} keeps restarting."
          description: "Run `weir job show {{ $labels.job_id }}`."
      - alert: WeirJobFailure
        # The series appears with the first failure, which increase() cannot see.
        expr: >-
          increase(weir_job_failures_total[10m]) > 0
          or (weir_job_failures_total > 0 unless weir_job_failures_total offset 10m)
        labels: { severity: warning }
        annotations:
          summary: "A job or an interactive query has failed, according to {{ $labels.instance }}."
          description: "Check with `weir list -a` whether it has restarted."
      - alert: WeirJobWaiting
        expr: weir_job_finding{kind="WAITING"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.job_name }} is waiting for slots or for a server."
          description: "Run `weir job show {{ $labels.job_id }}`."
      - alert: WeirCheckpointsFailing
        expr: weir_job_unhealthy == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Job {{ $labels.job_id }} has failed, or its snapshots do not complete ({{ $labels.cause }})."
          description: "Run `weir job show {{ $labels.job_id }}`."
      - alert: WeirSourceUnavailable
        expr: weir_job_finding{kind="SOURCE_UNAVAILABLE"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.job_name }} cannot reach its input."
          description: "Run `weir job show {{ $labels.job_id }}`."
      - alert: WeirEventTimeStalled
        expr: weir_job_finding{kind="SILENT_PARTITION"} == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.job_name }} has a silent partition that holds back event time."
          description: "Run `weir job show {{ $labels.job_id }}`."
      - alert: WeirLateRows
        expr: weir_job_finding{kind="LATE_ROWS"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.job_name }} receives many late rows."
          description: "Run `weir job show {{ $labels.job_id }}`."
      - alert: WeirLagGrowing
        expr: weir_job_lag_records > 10000 and deriv(weir_job_lag_records[10m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.job_name }} is falling behind its input."
          description: "Run `weir job show {{ $labels.job_id }}`."
      - alert: WeirJobBackpressured
        expr: avg_over_time(weir_job_backpressured_ratio[5m]) > 0.8
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.job_name }} is backpressured."
          description: "Run `weir job show {{ $labels.job_id }}`."
      - alert: WeirStoreWritesFailing
        # The series appears with the first failure, which increase() cannot see.
        expr: >-
          increase(weir_store_failed_writes_total[10m]) > 0
          or (weir_store_failed_writes_total > 0 unless weir_store_failed_writes_total offset 10m)
        labels: { severity: critical }
        annotations:
          summary: "The stream store {{ $labels.instance }} cannot write."
          description: "Free disk space, or replace the disk."
