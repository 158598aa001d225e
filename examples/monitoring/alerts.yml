# Prometheus alerting rules. Load them with `rule_files: [alerts.yml]`. The `action` annotation says
# what to do. Thresholds that depend on your workload are on the first line of an expression.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.instance }} is down"
          action: "restart it; if it is permanently lost, run quorate cluster remove ID and join a new node"
      - alert: QuorateNoLeader
        expr: max(quorate_raft_leads * quorate_raft_quorate) < 1 or absent(quorate_raft_leads)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the cluster has no leader with a quorum: no tasks start and no writes are accepted"
          action: "restore a majority of the voters; quorate cluster status shows which are missing"
      - alert: QuorateNoFailureTolerance
        expr: max(quorate_raft_failure_tolerance) < 1 and max(quorate_raft_members) >= 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one more failed voter would stop the cluster"
          action: "run quorate cluster health, then restart or replace the nodes that it reports"
      - alert: QuorateStatesDiffer
        expr: max(quorate_state_different_voters) > 0
        labels: {severity: critical}
        annotations:
          summary: "the states of the voters have diverged"
          action: "quorate cluster status lists them; remove the diverged node and rejoin it with an empty data directory"
      - alert: QuorateDiskLow
        expr: quorate_storage_state > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is low on disk space or full"
          action: "free up disk space; a leader that is low on space rejects new runs"
      - alert: QuorateSlowDisk
        expr: quorate_log_sync_seconds_max > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a log sync takes {{ $value }} s on {{ $labels.instance }}"
          action: "check for other writers on this disk; every task state change waits for this disk"
      - alert: QuorateApplyLag
        expr: quorate_raft_committed_index - quorate_raft_applied_index > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slow to apply the Raft log"
          action: "check its CPU and disk load"
      - alert: QuorateOverloaded
        expr: rate(quorate_proposals_overloaded_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded and rejects requests"
          action: "reduce the request rate or use a faster disk"
      - alert: QuorateChannelFails
        expr: max(quorate_channels_failing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "delivery to a notification channel is failing"
          action: "quorate channel ls shows the error; quorate channel test NAME sends a test notification"
      - alert: QuorateTasksWait
        expr: |
          max(quorate_tasks_ready_seconds_max) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a task has waited {{ $value }} s for a worker"
          action: "quorate why RUN/TASK shows why the task is not assigned to a worker"
      - alert: QuorateSchedulesLate
        expr: max(quorate_schedules_late_seconds_max) > 120
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "a schedule is overdue by {{ $value }} s"
          action: "quorate cluster status shows whether there is a leader with a quorum; check the leader's log for the cause"
      - alert: QuorateWorkersMissing
        expr: |
          max(quorate_workers_live) - max(quorate_workers_ineligible) < 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "no worker is eligible for tasks"
          action: "quorate ls workers -o wide shows why; quorate worker eligible NAME ends a drain"
      - alert: QuorateNodeClock
        expr: abs(quorate_clock_offset_seconds) > 10
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.instance }} differs from the cluster's time"
          action: "check its time synchronisation; quorate cluster health shows the offset"
      - alert: QuorateLogTimeAhead
        expr: max(quorate_log_time_ahead_seconds) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "schedules are waiting, because the log's time is ahead of the clocks"
          action: "if the clocks are right, run quorate cluster reset-clock"
      - alert: QuorateWorkerClock
        expr: max(quorate_workers_quarantined) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a worker is quarantined because of clock drift"
          action: "quorate ls workers -o wide shows which worker; check its time synchronisation"
      - alert: QuorateWorkerDiskFull
        expr: quorate_worker_disk_full > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the worker on {{ $labels.instance }} cannot start tasks: its disk is full"
          action: "free up disk space on that machine"
      - alert: QuorateWorkerDiskLow
        expr: quorate_machine_disk_state > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "worker {{ $labels.worker }} is low on disk space, and starts no tasks once it is full"
          action: "quorate cluster health names the namespaces with the most files; run quorate cluster gc"
      - alert: QuorateWorkerMemory
        expr: |
          quorate_machine_memory_available_bytes / quorate_machine_memory_bytes < 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "worker {{ $labels.worker }} is nearly out of memory"
          action: "give its tasks resources and limits, lower its slots or add memory"
      - alert: QuorateNamespaceStorage
        expr: max by (namespace) (quorate_namespace_storage_problem) > 0
        labels: {severity: warning}
        annotations:
          summary: "namespace {{ $labels.namespace }} is at its quota of stored bytes, or fills a disk"
          action: "quorate namespace show NAME lists its files; run quorate cluster gc or change the quota"
      - alert: QuorateResultsWait
        expr: quorate_worker_reports_pending > 0 or quorate_machine_reports_pending > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "task results from {{ or $labels.worker $labels.instance }} have not been recorded"
          action: "the worker cannot reach a leader; check the network between them"
      - alert: QuorateOutputNotCopied
        expr: quorate_worker_copies_pending > 0 and quorate_raft_members > 1 or quorate_machine_copies_pending > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "task logs and artifacts on {{ or $labels.worker $labels.instance }} are not replicated"
          action: "no other node accepts a copy; check their disk space"
      - alert: QuorateBackupOverdue
        expr: |
          time() - quorate_backup_last_success_timestamp_seconds > 1.5 * quorate_backup_interval_seconds
          and quorate_backup_interval_seconds > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "the backup directory or object store of {{ $labels.instance }} has no recent backup"
          action: "search that node's log for 'scheduled backup failed'"
      - alert: QuorateBackupFailing
        expr: increase(quorate_backup_failures_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "scheduled backups keep failing on {{ $labels.instance }}"
          action: "search that node's log for 'scheduled backup failed'; check the directory's space and permissions"
      - alert: QuorateBackupIncomplete
        expr: quorate_backup_incomplete > 0
        labels: {severity: warning}
        annotations:
          summary: "the newest backup of {{ $labels.instance }} lacks project files or history"
          action: "quorate snapshot inspect FILE says what is missing; upload project files again with quorate apply"
      - alert: QuorateHistoryIncomplete
        expr: quorate_history_incomplete > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "the history of {{ $labels.instance }} is damaged, so waits and triggers may be on hold"
          action: "quorate cluster health says whether it is under repair or has lost records"
      - alert: QuorateTooFewCopies
        expr: max(quorate_files_under_replicated) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} logs or artifacts have too few copies"
          action: "quorate cluster health names the cause; do not remove or wipe a node meanwhile"
      - alert: QuorateFilesLost
        expr: max(quorate_files_lost) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} logs or artifacts have no intact copy"
          action: "quorate cluster health -o json lists the runs; rerun or delete them, and check the disks"
      - alert: QuorateObjectStoreDown
        expr: quorate_object_store_down > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the object store"
          action: "quorate cluster health shows the cause; files that only the store has are unavailable"
      - alert: QuorateCondition
        expr: |
          max by (kind, namespace) (quorate_conditions{kind=~"certificate|secret_key|secret_store|store_credential|token|no_worker|run_queue"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the condition {{ $labels.kind }} needs an administrator"
          action: "quorate cluster health names the problem and its fix"
      - alert: QuorateUploadsLate
        expr: quorate_object_store_lag_seconds > 1800
        labels: {severity: warning}
        annotations:
          summary: "logs and artifacts have waited 30 minutes for their upload on {{ $labels.instance }}"
          action: "search that node's log for 'object store operation failed'; watch the disks meanwhile"
      - alert: QuorateRunLimit
        expr: |
          max(quorate_runs_open / quorate_runs_open_limit) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "unfinished runs are near max_live_runs, at which new runs are refused"
          action: "quorate ls shows what has piled up; cancel runs, add workers or raise the setting"
      - alert: QuorateWorkflowLimit
        expr: |
          max(quorate_workflows / quorate_workflows_limit) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "workflows are near max_workflows, at which new workflows are refused"
          action: "delete unused workflows or raise the setting"
