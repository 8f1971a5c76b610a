# Copied from examples/monitoring by `make manifest`.
# Example Prometheus alert rules; docs/operate/monitoring.md describes them and the metrics.
# The nodes that share a `job` and a `namespace` label, if they have one, form a cluster. Job names start with "quorate".
groups:
  - name: quorate
    rules:
      # Also fires for six hours after service discovery has dropped all of a cluster's targets.
      - alert: QuorateClusterIsDown
        expr: >
          group by (job, namespace) (last_over_time(up{job=~"quorate.*"}[6h]))
          unless group by (job, namespace) (up{job=~"quorate.*"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of the cluster can be scraped. If the nodes are down, no task is accepted or run."

      - alert: QuorateNodeIsSilent
        expr: up{job=~"quorate.*"} == 0 and on (job, namespace) up{job=~"quorate.*"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Cannot scrape {{ $labels.instance }}. Check that the node is running and that the cluster still has a quorum."

      - alert: QuorateHasNoLeader
        expr: max by (job, namespace) (quorate_ledger_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader and cannot record tasks as executed. Restore a quorum (a majority of the voters)."

      # Nodes report the backlog only while the leader reaches Kafka and every partition is being read.
      - alert: QuorateCannotReadKafka
        expr: >
          max by (job, namespace) (quorate_ledger_has_leader) == 1
          unless group by (job, namespace) (quorate_kafka_lag_tasks)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Kafka is unreachable, or no node is reading some partitions. Check the brokers, and run `quorate doctor`."

      - alert: QuorateKafkaOrDiskFails
        expr: group by (job, namespace, about, action, reason) (quorate_problem{level="error", reason!="TASKS_DELETED"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Tasks are held up by a {{ $labels.about }} problem ({{ $labels.action }}: {{ $labels.reason }}). Run `quorate status` for the remedy."

      - alert: QuorateTasksWereDeleted
        expr: group by (job, namespace) (quorate_problem{level="error", reason="TASKS_DELETED"})
        labels: {severity: critical}
        annotations:
          summary: "Kafka has deleted unfinished tasks. Run `quorate status` for the topics, and check their retention."

      - alert: QuorateKafkaIsImpaired
        expr: group by (job, namespace, action, reason) (quorate_problem{level="warning", reason!="TASKS_DELETED"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Kafka refuses or throttles some requests ({{ $labels.action }}: {{ $labels.reason }}). Run `quorate status` for the remedy."

      # Each node is compared with itself, because a non-voting node counts one more member than the voters do.
      - alert: QuorateMemberIsAway
        expr: quorate_members_connected < quorate_members
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach all voters. Run `quorate nodes --latency` to find the missing connection."

      - alert: QuorateNodeTakesNoWork
        expr: quorate_node_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but not ready. Run `quorate doctor` for the reason."

      - alert: QuorateTasksCannotStart
        expr: group by (job, namespace, handler, reason) (quorate_queue_blocked{reason=~"failing-workers|memory"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Tasks of handler {{ $labels.handler }} cannot start ({{ $labels.reason }}). Run `quorate queue counts` for the details."

      # Tasks wait for no recorded reason, and none runs. Short runs fall between scrapes, so starts count too.
      - alert: QuorateQueueStalls
        expr: >
          min_over_time(max by (job, namespace, handler) (quorate_queue_waiting_tasks)[2m:15s]) > 0
          and max_over_time(max by (job, namespace, handler) (quorate_queue_running_tasks)[2m:15s]) == 0
          unless group by (job, namespace, handler) (max_over_time(quorate_queue_blocked[2m]))
          unless sum by (job, namespace, handler) (increase(quorate_tasks_started_total[2m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Handler {{ $labels.handler }} has queued tasks, but none starts and no node reports a reason. Run `quorate doctor`."

      # Tasks that wait for a limit or a pause are intended to wait, and more workers would not start them.
      - alert: QuorateTasksWaitLong
        expr: >
          max by (job, namespace, handler) (quorate_queue_oldest_waiting_seconds) > 900
          and group by (job, namespace, handler) (max_over_time(quorate_queue_blocked{reason="busy"}[2m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A task of handler {{ $labels.handler }} has waited for a worker for {{ $value | humanizeDuration }}. Add workers, or find the handler that is filling its lane."

      - alert: QuorateTasksAreParked
        expr: max by (job, namespace) (quorate_kafka_lag_tasks{lane="parked"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks cannot run because they are paused, in doubt or without a handler. Run `quorate status`."

      - alert: QuorateHandlerFails
        expr: >
          sum by (job, namespace, handler) (rate(quorate_tasks_failed_total[10m]))
          / sum by (job, namespace, handler) (rate(quorate_tasks_started_total[10m])) > 0.5
          and sum by (job, namespace, handler) (increase(quorate_tasks_failed_total[10m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "More than half of the runs of handler {{ $labels.handler }} are failing. Run `quorate tasks --state failed` to see the errors."

      - alert: QuorateTasksDied
        expr: sum by (job, namespace, handler) (increase(quorate_tasks_dead_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Tasks of handler {{ $labels.handler }} failed permanently and are in the dead-letter queue. Run `quorate dead list`, then retry or discard them."

      # Catches what `increase` misses: a counter that first appears with the value 1, as after a restart.
      - alert: QuorateDeadLetterQueueHasTasks
        expr: max by (job, namespace) (quorate_dead_open_tasks) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks are in the dead-letter queue. Run `quorate dead list`, then retry or discard them."

      - alert: QuorateTasksInDoubt
        expr: max by (job, namespace) (quorate_tasks_in_doubt) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks are in doubt. Run `quorate doubt list`, find out whether each took effect, and resolve it."

      - alert: QuorateCertificateEnds
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate or CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Renew the file that its log names in `certificate_expires_soon`."

      - alert: QuorateDiskIsSlow
        expr: rate(quorate_ledger_flush_seconds_sum[5m]) / rate(quorate_ledger_flush_seconds_count[5m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Ledger disk flushes on {{ $labels.instance }} take {{ $value | humanizeDuration }} on average, which can delay tasks. Check the disk of --data-dir."
