# Prometheus alerting rules for Towpath. `severity` is `critical` if records are stalled or lost, and `warning` if the
# problem needs attention the same day. Each description says what to do.
groups:
  - name: towpath-connectors
    rules:
      - alert: ConnectorFailing
        # It fires no later than most of the specific alerts below, so that it can inhibit them in Alertmanager.
        expr: max by (cluster, connector) (towpath_connector_health) == 2
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'Connector {{ $labels.connector }} is failing'
          description: >-
            It or one of its tasks moves no data, although it should. `kcctl describe connector {{ $labels.connector }}` shows
            the reasons and their fixes, as does `towpath replicate NAME --status` for that command's copy.

      - alert: ConnectorDegraded
        expr: max by (cluster, connector) (towpath_connector_health) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Connector {{ $labels.connector }} is degraded'
          description: >-
            Some of its data is missing, late or at risk. `kcctl describe connector {{ $labels.connector }}` shows the reasons
            and their fixes, as does `towpath replicate NAME --status` for that command's copy.

      - alert: PipelineLagging
        # The lag also grows while a pipeline is paused, and between scheduled runs. The window bridges a slow database that looks idle.
        expr: max by (cluster, pipeline, sink) (max_over_time(towpath_pipeline_lag_seconds[2m])) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The copy of {{ $labels.sink }} is {{ $value | humanizeDuration }} behind its source'
          description: >-
            Its readers see old rows. `kcctl describe pipeline {{ $labels.pipeline }}` shows whether it is paused, failing or
            only slow.

      - alert: TableParked
        # The window bridges a restart of the sink, during which it reports no tables.
        expr: max by (cluster, pipeline, sink) (last_over_time(towpath_pipeline_tables{state="parked"}[2m])) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} tables of pipeline {{ $labels.pipeline }} are parked'
          description: >-
            An error has stopped their updates. `kcctl describe pipeline {{ $labels.pipeline }}` or
            `towpath replicate {{ $labels.pipeline }} --status` shows each table's error and its fix.

      - alert: ConnectorFailed
        # A failed connector restarts after a few seconds. The two-minute window merges repeated failures into one alert, even
        # with Prometheus's default scrape interval of one minute.
        expr: >-
          max by (cluster, connector) (
            last_over_time(kafka_connect_connector_status{status="failed"}[2m])
            or last_over_time(kafka_connect_connector_metrics{status="failed"}[2m])
          )
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: 'Connector {{ $labels.connector }} has failed'
          description: >-
            It creates no new tasks until it runs again. `kcctl describe connector {{ $labels.connector }}` shows the error.
            If it does not restart automatically, fix the cause and run `kcctl restart connector {{ $labels.connector }}`.

      - alert: TaskFailed
        # Confluent's names do not say which task it is.
        expr: >-
          max by (cluster, connector, task) (
            last_over_time(kafka_connect_connector_task_status{status="failed"}[2m])
            or max_over_time(kafka_connect_connect_worker_metrics_connector_failed_task_count[2m]) > 0
          )
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: '{{ with $labels.task }}Task {{ . }}{{ else }}A task{{ end }} of connector {{ $labels.connector }} has failed'
          description: >-
            Its records are not being processed. `kcctl describe connector {{ $labels.connector }}` shows the error, and
            whether the task restarts automatically. To skip a bad record or send it to the dead letter queue, set
            `errors.tolerance` to `all`.

      - alert: RecordsLeftOut
        # The first term covers new tasks, because `increase` misses what they counted before the first scrape. After a failed
        # scrape every task looks new, so its last error must be recent too.
        expr: >-
          sum by (cluster, connector) (
            (towpath_task_records_total{outcome="skipped"}
              unless towpath_task_records_total{outcome="skipped"} offset 10m
              unless ignoring (outcome) (time() - {__name__=~"kafka_connect_task_error_(metrics_)?last_error_timestamp"} / 1000 > 600))
            or increase(towpath_task_records_total{outcome="skipped"}[10m])
          ) > 0
        labels: { severity: critical }
        annotations:
          summary: 'Connector {{ $labels.connector }} is skipping records because of errors'
          description: >-
            They are not in a dead letter queue and are not retried. `kcctl describe connector {{ $labels.connector }}` shows
            the latest ones with their errors. To keep such records, set `errors.deadletterqueue.topic.name`.

      - alert: DeadLetters
        expr: >-
          sum by (cluster, connector) (
            (towpath_task_records_total{outcome="dead_letter"}
              unless towpath_task_records_total{outcome="dead_letter"} offset 10m
              unless ignoring (outcome) (time() - {__name__=~"kafka_connect_task_error_(metrics_)?last_error_timestamp"} / 1000 > 600))
            or increase(towpath_task_records_total{outcome="dead_letter"}[10m])
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: 'Connector {{ $labels.connector }} is writing records to its dead letter queue'
          description: >-
            `kcctl describe connector {{ $labels.connector }}` shows the latest errors. Fix the cause, then resend a sink's
            records with `kcctl replay`.

      - alert: TaskSkipsEveryRecord
        expr: max by (cluster, connector, task) (towpath_task_skipping) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'Task {{ $labels.task }} of connector {{ $labels.connector }} skips every record'
          description: >-
            The task is RUNNING, but no recent record was written. `kcctl describe connector {{ $labels.connector }}` shows
            the error. Stop the connector until it is fixed: offsets of skipped records are committed.

      - alert: SinkStandsStill
        expr: >-
          sum by (cluster, connector) (towpath_task_lag_records) > 0
          unless sum by (cluster, connector) (rate(towpath_task_records_total[5m])) > 0
          unless on (cluster, connector) {__name__=~"kafka_connect_connector_(status|metrics)",status=~"paused|stopped"}
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: 'Connector {{ $labels.connector }} has a lag of {{ $value }} records and is delivering none'
          description: >-
            The external system is unavailable or rejects the records. `kcctl describe connector {{ $labels.connector }}`
            shows what the task is waiting for. It resumes automatically when the system recovers.

      - alert: TaskWaits
        # Sources have no lag, and a sink has none if its plugin buffers all the records that wait.
        expr: max by (cluster, connector, task) (towpath_task_waiting_seconds) > 600
        labels: { severity: critical }
        annotations:
          summary: 'Task {{ $labels.task }} of connector {{ $labels.connector }} has waited for more than ten minutes'
          description: >-
            Kafka or the external system is unavailable or rejects the records. `kcctl describe connector
            {{ $labels.connector }}` shows what the task is waiting for. It resumes automatically when the system recovers.

      - alert: LagGrows
        expr: >-
          sum by (cluster, connector) (towpath_task_lag_records) > 10000
          and sum by (cluster, connector) (deriv(towpath_task_lag_records[15m])) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: 'Connector {{ $labels.connector }} has a lag of {{ $value }} records, and the lag keeps growing'
          description: >-
            If the panel "Sink put time" shows long times, the external system is the bottleneck. Otherwise raise
            `tasks.max`, up to the number of partitions, or add a worker.

      - alert: SlotLagGrows
        expr: >-
          max by (cluster, connector) (towpath_task_source_lag_bytes) > 1e9
          and max by (cluster, connector) (deriv(towpath_task_source_lag_bytes[15m])) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: 'Connector {{ $labels.connector }} is {{ $value | humanize }}B behind the log of its database, and the lag keeps growing'
          description: >-
            The database writes its log faster than the connector confirms it. `kcctl describe connector {{ $labels.connector }}`
            shows whether the connector is paused, waits for Kafka or is taking a snapshot. MySQL and MariaDB do not keep their
            binlog for the connector, so it must catch up before `binlog_expire_logs_seconds` has passed.

      - alert: SlotRetainsLog
        # Set the limit well below the free space of the database's disk and below `max_slot_wal_keep_size`.
        expr: max by (cluster, connector) (towpath_task_source_retained_bytes) > 10e9
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: 'The database retains {{ $value | humanize }}B of log for connector {{ $labels.connector }}'
          description: >-
            Its disk can fill up, or the slot can be invalidated. If `kcctl describe connector {{ $labels.connector }}` shows
            a small source lag, a long-running transaction holds the log: find it in `pg_stat_activity`.

      - alert: SnapshotStalled
        expr: >-
          max by (cluster, connector) (changes(towpath_task_snapshot_rows_done[5m])) == 0
          and on (cluster, connector) towpath_task_snapshot_tables > 0
          unless on (cluster, connector) {__name__=~"kafka_connect_connector_(status|metrics)",status=~"paused|stopped"}
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The snapshot of connector {{ $labels.connector }} has read no rows for 20 minutes'
          description: >-
            It may be waiting for Kafka, for a table lock or for an open transaction. See
            `kcctl describe connector {{ $labels.connector }}` and the database's `pg_stat_activity`.

  - name: towpath-without-kafka
    rules:
      - alert: CopyProcessDown
        # The window is long, because the slot of a stopped copy keeps retaining WAL, and nothing measures that.
        expr: >-
          max by (cluster, job, instance, pipeline) (last_over_time(towpath_replicate_info[7d]))
          and on (cluster, job, instance) up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The process of copy {{ $labels.pipeline }} at {{ $labels.instance }} is unreachable'
          description: >-
            Nothing is copied, and a PostgreSQL source retains WAL. Check `towpath replicate {{ $labels.pipeline }} --status`
            and the process's log, and start it again. After `--remove`, remove it from Prometheus's targets.

      - alert: DiskFull
        # The window bridges a restart, because the process can exit on a full disk.
        expr: max by (cluster, instance) (max_over_time(towpath_disk_full[1m])) == 1
        labels: { severity: critical }
        annotations:
          summary: 'The disk of the data directory at {{ $labels.instance }} is full'
          description: >-
            Copies stop once their reserve is used up, and a PostgreSQL source then retains WAL. Free some space. The
            process's log names the directory.

      - alert: LocalLogFilling
        # The window bridges the moment at which a full log deletes unread changes.
        expr: max by (cluster, instance) (max_over_time(towpath_local_log_filling[1m])) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Unread changes fill more than half of the local log at {{ $labels.instance }}'
          description: >-
            A target is unavailable or slow. When the log is full, it deletes the oldest changes, and that target's tables
            are reloaded. Fix the target, or restart the process with a larger `--log-limit`.

  - name: towpath-workers
    rules:
      - alert: WorkerLost
        expr: >-
          up == 0 and on (cluster, job, instance) last_over_time(towpath_worker_registered[1d])
          unless on (cluster, job, instance) last_over_time(towpath_replicate_info[1d])
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'Worker {{ $labels.instance }} is unreachable'
          description: >-
            Its tasks fail over to other workers, if there are any, within a few seconds. Check its log and restart it. If it
            was removed permanently, remove it from Prometheus's targets.

      - alert: WorkerWithoutControlPlane
        expr: towpath_worker_registered == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Worker {{ $labels.instance }} has no connection to the control plane'
          description: >-
            Its at-least-once source tasks have stopped, because they may have been reassigned. Check that the control plane
            nodes are running, and that the worker can reach the addresses in `control.plane.endpoints`.

      - alert: WorkerWithoutKafka
        expr: towpath_worker_kafka_usable == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Worker {{ $labels.instance }} cannot use Kafka'
          description: >-
            No data is lost: its tasks resume when Kafka is available. Check the brokers, and the network between them and
            the worker. The worker's `/health` and its log show the error.

  - name: towpath-control-plane
    rules:
      - alert: NoLeader
        expr: sum by (cluster) (towpath_leads) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The control plane has no leader'
          description: >-
            Configurations cannot be changed, and tasks cannot fail over. A majority of the nodes must be running and able to
            reach each other. Start the missing nodes, and check the logs of the others.

      - alert: NodeLost
        expr: >-
          up == 0 and on (cluster, job, instance) last_over_time(towpath_members[1d])
          unless on (cluster, job, instance) last_over_time(towpath_replicate_info[1d])
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Control plane node {{ $labels.instance }} is unreachable'
          description: >-
            Check its log and restart it. If its data is lost, start it with an empty data directory, and the leader
            replaces it.

      - alert: RunFailed
        expr: max by (cluster, connector) (towpath_run_last_failed) > 0
        labels: { severity: critical }
        annotations:
          summary: 'The last run of {{ $labels.connector }} failed or timed out'
          description: >-
            `kcctl get runs` shows the reason. Fix it, then start a run with `kcctl run` or wait for the schedule.

      - alert: RunMissed
        expr: >-
          max by (cluster, connector) (increase(towpath_runs_missed_total[1h])) > 0
          or time() - max by (cluster, connector) (towpath_run_next_timestamp_seconds) > 300
        labels: { severity: warning }
        annotations:
          summary: 'A scheduled run of {{ $labels.connector }} did not start'
          description: >-
            The previous run was still in progress, or the control plane was unavailable or is being upgraded. `kcctl events`
            and `kcctl get runs` say which.

      - alert: CopyDiffers
        expr: max by (cluster, connector) (towpath_verification_differing_keys) > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} keys in the copy of {{ $labels.connector }} differ from the source'
          description: >-
            `kcctl describe connector {{ $labels.connector }}` shows the `kcctl verify` command that lists them. Run it with
            `--repair` to send their rows again. The alert ends when a verification of the same tables and sink finds them equal.

      - alert: TasksWithoutWorker
        expr: max by (cluster) (towpath_tasks{state="unassigned"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} tasks have no worker'
          description: >-
            No worker is connected, or none matches a connector's `worker.selector`. `kcctl get workers` lists the workers,
            and `kcctl describe connector` shows the unmet requirement.

      - alert: CertificateExpiresSoon
        expr: towpath_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: 'The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          description: >-
            The cluster then rejects this process. Run `towpath cluster init` or `towpath certs --renew`, and copy the new
            file to its machine. With the Helm chart, read the log of the Deployment RELEASE-certificates.
