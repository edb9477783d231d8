# Tests for `promtool test rules`. In each, the cluster is healthy at minute 29 and has the problem at minute 60.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="weir",instance="a"}'
        values: 1x29 0x30
    alert_rule_test:
      - { alertname: WeirServerDown, eval_time: 29m }
      - alertname: WeirServerDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: critical, job: weir, instance: a }
            exp_annotations:
              summary: "Server a does not answer."
              description: "Check the process and read its log."
  - interval: 1m
    input_series:
      - series: 'weir_raft_term{job="weir"}'
        values: 1x60
      - series: 'weir_jobs_with_omitted_series{job="weir"}'
        values: 0x29 stale
    alert_rule_test:
      - { alertname: WeirNoLeader, eval_time: 29m }
      - alertname: WeirNoLeader
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: critical, job: weir }
            exp_annotations:
              summary: "No JobManager is the leader."
              description: "Start a majority of the JobManagers."
  - interval: 1m
    input_series:
      - series: 'weir_job_restarts_total{job_id="j",job_name="clicks"}'
        values: 0x19 1x9 1+1x30
    alert_rule_test:
      - { alertname: WeirJobRestarting, eval_time: 29m }
      - alertname: WeirJobRestarting
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: critical, job_id: j, job_name: clicks }
            exp_annotations:
              summary: "Job clicks keeps restarting."
              description: "Run `weir job show j`."
  - interval: 1m
    input_series:
      - series: 'weir_job_failures_total{instance="a"}'
        values: 0x54 1x5
    alert_rule_test:
      - { alertname: WeirJobFailure, eval_time: 29m }
      - alertname: WeirJobFailure
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "A job or an interactive query has failed, according to a."
              description: "Check with `weir list -a` whether it has restarted."
  - interval: 1m
    input_series:
      - series: 'weir_job_finding{job_id="j",job_name="clicks",kind="WAITING"}'
        values: 1x1 stale _x27 1x30
    alert_rule_test:
      - { alertname: WeirJobWaiting, eval_time: 29m }
      - alertname: WeirJobWaiting
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job_id: j, job_name: clicks, kind: WAITING }
            exp_annotations:
              summary: "Job clicks is waiting for slots or for a server."
              description: "Run `weir job show j`."
  - interval: 1m
    input_series:
      - series: 'weir_job_unhealthy{job_id="j",cause="IO"}'
        values: _x30 1x30
    alert_rule_test:
      - { alertname: WeirCheckpointsFailing, eval_time: 29m }
      - alertname: WeirCheckpointsFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: critical, job_id: j, cause: IO }
            exp_annotations:
              summary: "Job j has failed, or its snapshots do not complete (IO)."
              description: "Run `weir job show j`."
  - interval: 1m
    input_series:
      - series: 'weir_job_finding{job_id="j",job_name="clicks",kind="SOURCE_UNAVAILABLE"}'
        values: 1x1 stale _x27 1x30
    alert_rule_test:
      - { alertname: WeirSourceUnavailable, eval_time: 29m }
      - alertname: WeirSourceUnavailable
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job_id: j, job_name: clicks, kind: SOURCE_UNAVAILABLE }
            exp_annotations:
              summary: "Job clicks cannot reach its input."
              description: "Run `weir job show j`."
  - interval: 1m
    input_series:
      - series: 'weir_job_finding{job_id="j",job_name="clicks",kind="SILENT_PARTITION"}'
        values: 1x1 stale _x27 1x30
    alert_rule_test:
      - { alertname: WeirEventTimeStalled, eval_time: 29m }
      - alertname: WeirEventTimeStalled
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job_id: j, job_name: clicks, kind: SILENT_PARTITION }
            exp_annotations:
              summary: "Job clicks has a silent partition that holds back event time."
              description: "Run `weir job show j`."
  - interval: 1m
    input_series:
      - series: 'weir_job_finding{job_id="j",job_name="clicks",kind="LATE_ROWS"}'
        values: 1x1 stale _x27 1x30
    alert_rule_test:
      - { alertname: WeirLateRows, eval_time: 29m }
      - alertname: WeirLateRows
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job_id: j, job_name: clicks, kind: LATE_ROWS }
            exp_annotations:
              summary: "Job clicks receives many late rows."
              description: "Run `weir job show j`."
  - interval: 1m
    input_series:
      - series: 'weir_job_lag_records{job_id="j",job_name="clicks"}'
        values: 90000-1000x29 60000+1000x30
    alert_rule_test:
      - { alertname: WeirLagGrowing, eval_time: 29m }
      - alertname: WeirLagGrowing
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job_id: j, job_name: clicks }
            exp_annotations:
              summary: "Job clicks is falling behind its input."
              description: "Run `weir job show j`."
  - interval: 1m
    input_series:
      - series: 'weir_job_backpressured_ratio{job_id="j",job_name="clicks"}'
        values: 0.5x29 0.9x30
    alert_rule_test:
      - { alertname: WeirJobBackpressured, eval_time: 29m }
      - alertname: WeirJobBackpressured
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job_id: j, job_name: clicks }
            exp_annotations:
              summary: "Job clicks is backpressured."
              description: "Run `weir job show j`."
  - interval: 1m
    input_series:
      - series: 'weir_store_failed_writes_total{instance="a"}'
        values: _x55 1x5
    alert_rule_test:
      - { alertname: WeirStoreWritesFailing, eval_time: 29m }
      - alertname: WeirStoreWritesFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "The stream store a cannot write."
              description: "Free disk space, or replace the disk."
