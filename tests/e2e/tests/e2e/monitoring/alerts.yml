# For `promtool test rules`: alerts whose cause takes long, on made-up numbers.
rule_files: [../../../../../deploy/grafana/alerts.yml]
evaluation_interval: 15s

tests:
  - name: lasting and brief verdicts, and one that a new leader continues
    interval: 1m
    input_series:
      - series: 'towpath_connector_health{cluster="c",instance="n1",connector="failing"}'
        values: '2x10 stale'
      - series: 'towpath_connector_health{cluster="c",instance="n2",connector="failing"}'
        values: '_x11 2x5'
      - series: 'towpath_connector_health{cluster="c",instance="n1",connector="degraded"}'
        values: '1x15'
      - series: 'towpath_connector_health{cluster="c",instance="n1",connector="brief"}'
        values: '0x10 2x4'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 12m
        exp_samples:
          - labels: 'ALERTS{alertname="ConnectorFailing",alertstate="firing",severity="critical",cluster="c",connector="failing"}'
            value: 1
          - labels: 'ALERTS{alertname="ConnectorDegraded",alertstate="firing",severity="warning",cluster="c",connector="degraded"}'
            value: 1

  - name: a stalled copy, and one that catches up
    interval: 1m
    input_series:
      - series: 'towpath_pipeline_lag_seconds{cluster="c",pipeline="shop",sink="stalled"}'
        values: '1+60x12'
      - series: 'towpath_pipeline_lag_seconds{cluster="c",pipeline="shop",sink="brief"}'
        values: '1x8 400x3 1'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 12m
        exp_samples:
          - labels: 'ALERTS{alertname="PipelineLagging",alertstate="firing",severity="warning",cluster="c",pipeline="shop",sink="stalled"}'
            value: 1

  - name: failed once, and again and again
    interval: 15s
    input_series:
      - series: 'kafka_connect_connector_task_status{cluster="c",connector="once",task="0",status="failed"}'
        values: '1 1 stale _x40'
      # Each start lasts for 15 seconds.
      - series: 'kafka_connect_connector_task_status{cluster="c",connector="again",task="0",status="failed"}'
        values: '1 1 stale 1 1 1 stale 1 1 1 1 stale 1x20'
      - series: 'kafka_connect_connector_status{cluster="c",connector="gone",status="failed"}'
        values: '1x40'
    promql_expr_test:
      - expr: 'count(ALERTS{alertstate="firing"})'
        eval_time: 1m
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 4m
        exp_samples:
          - labels: 'ALERTS{alertname="ConnectorFailed",alertstate="firing",severity="critical",cluster="c",connector="gone"}'
            value: 1
          - labels: 'ALERTS{alertname="TaskFailed",alertstate="firing",severity="critical",cluster="c",connector="again",task="0"}'
            value: 1

  - name: failed, by Confluent's names
    interval: 15s
    input_series:
      - series: 'kafka_connect_connector_metrics{cluster="c",connector="gone",status="failed"}'
        values: '1x40'
      - series: 'kafka_connect_connect_worker_metrics_connector_failed_task_count{cluster="c",connector="bad"}'
        values: '2x40'
      - series: 'kafka_connect_connect_worker_metrics_connector_failed_task_count{cluster="c",connector="good"}'
        values: '0x40'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 4m
        exp_samples:
          - labels: 'ALERTS{alertname="ConnectorFailed",alertstate="firing",severity="critical",cluster="c",connector="gone"}'
            value: 1
          - labels: 'ALERTS{alertname="TaskFailed",alertstate="firing",severity="critical",cluster="c",connector="bad"}'
            value: 1

  - name: failed again and again, seen once a minute
    interval: 1m
    input_series:
      - series: 'kafka_connect_connector_task_status{cluster="c",connector="again",task="0",status="failed"}'
        values: '1 1 stale 1 1 stale 1 1 stale 1 1 stale'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        # Between two looks.
        eval_time: 11m30s
        exp_samples:
          - labels: 'ALERTS{alertname="TaskFailed",alertstate="firing",severity="critical",cluster="c",connector="again",task="0"}'
            value: 1

  - name: errors of long ago, and a look that failed
    interval: 1m
    input_series:
      - series: 'towpath_task_records_total{cluster="c",connector="old",task="0",outcome="skipped"}'
        values: '5x30 stale 5x30'
      - series: 'towpath_task_records_total{cluster="c",connector="old",task="0",outcome="dead_letter"}'
        values: '5x30 stale 5x30'
      - series: 'kafka_connect_task_error_last_error_timestamp{cluster="c",connector="old",task="0"}'
        values: '1x30 stale 1x30'
      - series: 'towpath_task_records_total{cluster="c",connector="confluent",task="0",outcome="skipped"}'
        values: '5x30 stale 5x30'
      - series: 'kafka_connect_task_error_metrics_last_error_timestamp{cluster="c",connector="confluent",task="0"}'
        values: '1x30 stale 1x30'
      # Its errors were before the first look, in minute 38.
      - series: 'towpath_task_records_total{cluster="c",connector="new",task="0",outcome="skipped"}'
        values: '_x39 5x20'
      - series: 'kafka_connect_task_error_last_error_timestamp{cluster="c",connector="new",task="0"}'
        values: '_x39 2280000x20'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 41m
        exp_samples:
          - labels: 'ALERTS{alertname="RecordsLeftOut",alertstate="firing",severity="critical",cluster="c",connector="new"}'
            value: 1

  - name: a sink that takes nothing more
    interval: 1m
    input_series:
      - series: 'towpath_task_lag_records{cluster="c",connector="still",task="0"}'
        values: '500x60'
      - series: 'towpath_task_records_total{cluster="c",connector="still",task="0",outcome="delivered"}'
        values: '1000x60'
      # One that is busy, one that somebody has paused, one that has nothing to do.
      - series: 'towpath_task_lag_records{cluster="c",connector="busy",task="0"}'
        values: '500x60'
      - series: 'towpath_task_records_total{cluster="c",connector="busy",task="0",outcome="delivered"}'
        values: '1000+10x60'
      - series: 'towpath_task_lag_records{cluster="c",connector="paused",task="0"}'
        values: '500x60'
      - series: 'kafka_connect_connector_status{cluster="c",connector="paused",status="paused"}'
        values: '1x60'
      - series: 'towpath_task_lag_records{cluster="c",connector="done",task="0"}'
        values: '0x60'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 9m
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - labels: 'ALERTS{alertname="SinkStandsStill",alertstate="firing",severity="critical",cluster="c",connector="still"}'
            value: 1

  - name: tasks that wait, whatever their lag is
    interval: 1m
    input_series:
      - series: 'towpath_task_waiting_seconds{cluster="c",connector="away",task="0"}'
        values: '0+60x30'
      - series: 'towpath_task_lag_records{cluster="c",connector="away",task="0"}'
        values: '0x30'
      - series: 'towpath_task_waiting_seconds{cluster="c",connector="now-and-then",task="0"}'
        values: '0 60 120 0x10 60 0x16'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 9m
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="TaskWaits",alertstate="firing",severity="critical",cluster="c",connector="away",task="0"}'
            value: 1

  - name: a task that skips every record, and one that does so for a moment
    interval: 1m
    input_series:
      - series: 'towpath_task_skipping{cluster="c",connector="broken",task="0"}'
        values: '0 1x9'
      - series: 'towpath_task_skipping{cluster="c",connector="burst",task="0"}'
        values: '0x3 1 1 0x4'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="TaskSkipsEveryRecord",alertstate="firing",severity="critical",cluster="c",connector="broken",task="0"}'
            value: 1

  - name: a sink that falls behind
    interval: 1m
    input_series:
      - series: 'towpath_task_lag_records{cluster="c",connector="slow",task="0"}'
        values: '20000+100x90'
      - series: 'towpath_task_records_total{cluster="c",connector="slow",task="0",outcome="delivered"}'
        values: '0+1000x90'
      - series: 'towpath_task_lag_records{cluster="c",connector="catching-up",task="0"}'
        values: '90000-100x90'
      - series: 'towpath_task_records_total{cluster="c",connector="catching-up",task="0",outcome="delivered"}'
        values: '0+1000x90'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 80m
        exp_samples:
          - labels: 'ALERTS{alertname="LagGrows",alertstate="firing",severity="warning",cluster="c",connector="slow"}'
            value: 1

  - name: replication slots and snapshots
    interval: 1m
    input_series:
      - series: 'towpath_task_source_lag_bytes{cluster="c",connector="slow",task="0"}'
        values: '2000000000+1000000x60'
      - series: 'towpath_task_source_lag_bytes{cluster="c",connector="catching-up",task="0"}'
        values: '9000000000-1000000x60'
      - series: 'towpath_task_source_retained_bytes{cluster="c",connector="held",task="0"}'
        values: '11000000000x60'
      - series: 'towpath_task_snapshot_rows_done{cluster="c",connector="locked",task="0"}'
        values: '500x60'
      - series: 'towpath_task_snapshot_rows_done{cluster="c",connector="reading",task="0"}'
        values: '0+500x60'
      - series: 'towpath_task_snapshot_rows_done{cluster="c",connector="preparing",task="0"}'
        values: '0x60'
      - series: 'towpath_task_snapshot_tables{cluster="c",connector="locked",task="0"}'
        values: '2x60'
      - series: 'towpath_task_snapshot_tables{cluster="c",connector="reading",task="0"}'
        values: '2x60'
      - series: 'towpath_task_snapshot_tables{cluster="c",connector="preparing",task="0"}'
        values: '0x60'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 50m
        exp_samples:
          - labels: 'ALERTS{alertname="SlotLagGrows",alertstate="firing",severity="warning",cluster="c",connector="slow"}'
            value: 1
          - labels: 'ALERTS{alertname="SlotRetainsLog",alertstate="firing",severity="critical",cluster="c",connector="held"}'
            value: 1
          - labels: 'ALERTS{alertname="SnapshotStalled",alertstate="firing",severity="warning",cluster="c",connector="locked"}'
            value: 1

  - name: three nodes without a leader, and three with one
    interval: 15s
    input_series:
      - series: 'towpath_leads{cluster="c",instance="n1:8083"}'
        values: '1x8 0x20'
      - series: 'towpath_leads{cluster="c",instance="n2:8083"}'
        values: '0x28'
      - series: 'towpath_leads{cluster="c",instance="n3:8083"}'
        values: '0x28'
      - series: 'towpath_leads{cluster="other",instance="n1:8083"}'
        values: '1x8 0x20'
      - series: 'towpath_leads{cluster="other",instance="n2:8083"}'
        values: '0x8 1x20'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="NoLeader",alertstate="firing",severity="critical",cluster="c"}'
            value: 1

  - name: a failed run, a skipped one, an overdue one, and a healthy schedule
    interval: 1m
    input_series:
      - series: 'towpath_run_last_failed{cluster="c",connector="failing"}'
        values: '0x5 1x10'
      - series: 'towpath_runs_missed_total{cluster="c",connector="slow"}'
        values: '0x5 1x10'
      - series: 'towpath_run_next_timestamp_seconds{cluster="c",connector="overdue"}'
        values: '60x15'
      - series: 'towpath_run_next_timestamp_seconds{cluster="c",connector="healthy"}'
        values: '60+60x15'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="RunFailed",alertstate="firing",severity="critical",cluster="c",connector="failing"}'
            value: 1
          - labels: 'ALERTS{alertname="RunMissed",alertstate="firing",severity="warning",cluster="c",connector="slow"}'
            value: 1
          - labels: 'ALERTS{alertname="RunMissed",alertstate="firing",severity="warning",cluster="c",connector="overdue"}'
            value: 1

  - name: a copy that differs, and one that was repaired
    interval: 1m
    input_series:
      - series: 'towpath_verification_differing_keys{cluster="c",instance="n1",connector="drifted"}'
        values: '0x5 3x10'
      - series: 'towpath_verification_differing_keys{cluster="c",instance="n2",connector="drifted"}'
        values: '0x5 3x10'
      - series: 'towpath_verification_differing_keys{cluster="c",instance="n1",connector="repaired"}'
        values: '3x5 0x10'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 10m
        exp_samples:
          - labels: 'ALERTS{alertname="CopyDiffers",alertstate="firing",severity="critical",cluster="c",connector="drifted"}'
            value: 1

  - name: a stopped copy is not reported as a lost worker or node, and its alert ends with its start
    interval: 1m
    input_series:
      - series: 'up{job="j",instance="copy"}'
        values: '1x2 0x9 1x5'
      - series: 'towpath_replicate_info{job="j",instance="copy",pipeline="shop"}'
        values: '1x2 stale _x9 1x5'
      - series: 'towpath_worker_registered{job="j",instance="copy"}'
        values: '1x2 stale _x9 1x5'
      - series: 'towpath_members{job="j",instance="copy"}'
        values: '1x2 stale _x9 1x5'
      - series: 'up{job="j",instance="worker"}'
        values: '1x2 0x9 1x5'
      - series: 'towpath_worker_registered{job="j",instance="worker"}'
        values: '1x2 stale _x9 1x5'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 11m
        exp_samples:
          - labels: 'ALERTS{alertname="CopyProcessDown",alertstate="firing",severity="critical",job="j",instance="copy",pipeline="shop"}'
            value: 1
          - labels: 'ALERTS{alertname="WorkerLost",alertstate="firing",severity="warning",job="j",instance="worker"}'
            value: 1
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 14m

  - name: a parked table, a full disk and a filling log, which last through a restart and then end
    interval: 15s
    input_series:
      - series: 'towpath_pipeline_tables{pipeline="shop",sink="shop-sink",state="parked"}'
        values: '0x3 1x11 stale _ 1x5 0x20'
      - series: 'towpath_pipeline_tables{pipeline="shop",sink="shop-sink",state="live"}'
        values: '5x44'
      - series: 'towpath_disk_full{instance="copy"}'
        values: '0x3 1x11 stale _ 1x5 0x20'
      - series: 'towpath_local_log_filling{instance="copy"}'
        values: '0x3 1x11 stale _ 1x5 0x20'
      - series: 'towpath_local_log_filling{instance="brief"}'
        values: '0x13 1 1 0x28'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 4m15s
        exp_samples:
          - labels: 'ALERTS{alertname="TableParked",alertstate="firing",severity="critical",pipeline="shop",sink="shop-sink"}'
            value: 1
          - labels: 'ALERTS{alertname="DiskFull",alertstate="firing",severity="critical",instance="copy"}'
            value: 1
          - labels: 'ALERTS{alertname="LocalLogFilling",alertstate="firing",severity="warning",instance="copy"}'
            value: 1
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 8m

  - name: a certificate enters its last 30 days, and is renewed
    interval: 1m
    input_series:
      - series: 'towpath_certificate_expiry_timestamp_seconds{instance="node"}'
        values: '2592300x9 31536000x5'
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 4m
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 7m
        exp_samples:
          - labels: 'ALERTS{alertname="CertificateExpiresSoon",alertstate="firing",severity="warning",instance="node"}'
            value: 1
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 12m
