# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: one node down is a warning, and all nodes down is critical even if another cluster is up
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="n1"}', values: '1x2 0x20'}
      - {series: 'up{job="quorate", instance="n2"}', values: '1x9 0x13'}
      - {series: 'up{job="quorate-b", instance="n4"}', values: '1x23'}
    alert_rule_test:
      - {alertname: QuorateNodeIsSilent, eval_time: 2m, exp_alerts: []}
      - alertname: QuorateNodeIsSilent
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: "Cannot scrape n1. Check that the node is running and that the cluster still has a quorum."
      - {alertname: QuorateClusterIsDown, eval_time: 6m, exp_alerts: []}
      - alertname: QuorateClusterIsDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "No node of the cluster can be scraped. If the nodes are down, no task is accepted or run."
      - {alertname: QuorateNodeIsSilent, eval_time: 12m, exp_alerts: []}

  - name: a cluster is down when service discovery has dropped its targets
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="n1"}', values: '1x5 stale'}
    alert_rule_test:
      - {alertname: QuorateClusterIsDown, eval_time: 5m, exp_alerts: []}
      - alertname: QuorateClusterIsDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "No node of the cluster can be scraped. If the nodes are down, no task is accepted or run."

  - name: the leader of another job or namespace does not hide that a cluster has none
    interval: 1m
    input_series:
      - {series: 'quorate_ledger_has_leader{job="quorate", namespace="shop", instance="n1"}', values: '1x2 0x9'}
      - {series: 'quorate_ledger_has_leader{job="quorate", namespace="shop", instance="n2"}', values: '1x2 0x9'}
      - {series: 'quorate_ledger_has_leader{job="quorate", namespace="staging", instance="n1"}', values: '1x12'}
      - {series: 'quorate_ledger_has_leader{job="quorate-b", namespace="shop", instance="n4"}', values: '1x12'}
    alert_rule_test:
      - {alertname: QuorateHasNoLeader, eval_time: 2m, exp_alerts: []}
      - alertname: QuorateHasNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, namespace: shop}
            exp_annotations:
              summary: "The cluster has no leader and cannot record tasks as executed. Restore a quorum (a majority of the voters)."

  - name: nodes stop reporting the backlog when Kafka is down or a partition has no owner
    interval: 1m
    input_series:
      - {series: 'quorate_ledger_has_leader{job="quorate", instance="n1"}', values: '1x10 0x5'}
      - {series: 'quorate_kafka_lag_tasks{job="quorate", lane="io-short", instance="n1"}', values: '0x3 stale'}
      - {series: 'quorate_ledger_has_leader{job="quorate-b", instance="n4"}', values: '1x16'}
      - {series: 'quorate_kafka_lag_tasks{job="quorate-b", lane="io-short", instance="n4"}', values: '0x16'}
    alert_rule_test:
      - {alertname: QuorateCannotReadKafka, eval_time: 3m, exp_alerts: []}
      - alertname: QuorateCannotReadKafka
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "Kafka is unreachable, or no node is reading some partitions. Check the brokers, and run `quorate doctor`."
      - {alertname: QuorateCannotReadKafka, eval_time: 13m, exp_alerts: []}

  - name: a non-voting node raises no alert, but a lost connection does
    interval: 1m
    input_series:
      - {series: 'quorate_members{job="quorate", instance="n1"}', values: '3x20'}
      - {series: 'quorate_members_connected{job="quorate", instance="n1"}', values: '3x10 2x9'}
      - {series: 'quorate_members{job="quorate", instance="n4"}', values: '4x20'}
      - {series: 'quorate_members_connected{job="quorate", instance="n4"}', values: '4x20'}
    alert_rule_test:
      - {alertname: QuorateMemberIsAway, eval_time: 10m, exp_alerts: []}
      - alertname: QuorateMemberIsAway
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: "n1 cannot reach all voters. Run `quorate nodes --latency` to find the missing connection."

  - name: a node may be unready while it starts
    interval: 1m
    input_series:
      - {series: 'quorate_node_ready{job="quorate", instance="n1"}', values: '0 0 1x3 0x5'}
    alert_rule_test:
      - {alertname: QuorateNodeTakesNoWork, eval_time: 1m, exp_alerts: []}
      - alertname: QuorateNodeTakesNoWork
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: "n1 is running but not ready. Run `quorate doctor` for the reason."

  - name: a queue is stalled when tasks wait for no recorded reason and none runs
    interval: 15s
    input_series:
      - {series: 'quorate_queue_waiting_tasks{job="quorate", handler="stalled", instance="n1"}', values: '5x40'}
      - {series: 'quorate_queue_running_tasks{job="quorate", handler="stalled", instance="n1"}', values: '0x40'}
      - {series: 'quorate_queue_waiting_tasks{job="quorate", handler="short", instance="n1"}', values: '5x40'}
      - {series: 'quorate_queue_running_tasks{job="quorate", handler="short", instance="n1"}', values: '0x40'}
      - {series: 'quorate_queue_waiting_tasks{job="quorate", handler="limited", instance="n1"}', values: '5x40'}
      - {series: 'quorate_queue_running_tasks{job="quorate", handler="limited", instance="n1"}', values: '0x40'}
      - {series: 'quorate_queue_waiting_tasks{job="quorate", handler="broken", instance="n1"}', values: '5x40'}
      - {series: 'quorate_queue_running_tasks{job="quorate", handler="broken", instance="n1"}', values: '0x40'}
      - {series: 'quorate_queue_waiting_tasks{job="quorate", handler="long", instance="n1"}', values: '5x40'}
      - {series: 'quorate_queue_running_tasks{job="quorate", handler="long", instance="n1"}', values: '2x40'}
      - {series: 'quorate_tasks_started_total{job="quorate", handler="stalled", instance="n1"}', values: '7x40'}
      # Short tasks start, but no scrape finds one running.
      - {series: 'quorate_tasks_started_total{job="quorate", handler="short", instance="n1"}', values: '0+2x40'}
      - {series: 'quorate_queue_blocked{job="quorate", handler="limited", instance="n1", reason="named-limit", limit="limit:calls"}', values: '1x40'}
      - {series: 'quorate_queue_blocked{job="quorate", handler="broken", instance="n1", reason="failing-workers"}', values: '1x40'}
    alert_rule_test:
      - {alertname: QuorateQueueStalls, eval_time: 30s, exp_alerts: []}
      - alertname: QuorateQueueStalls
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, handler: stalled}
            exp_annotations:
              summary: "Handler stalled has queued tasks, but none starts and no node reports a reason. Run `quorate doctor`."
      - alertname: QuorateTasksCannotStart
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, handler: broken, reason: failing-workers}
            exp_annotations:
              summary: "Tasks of handler broken cannot start (failing-workers). Run `quorate queue counts` for the details."

  - name: a problem with Kafka or a disk is reported once for the cluster
    interval: 1m
    input_series:
      - {series: 'quorate_problem{job="quorate", instance="n1", about="disk", action="write", reason="FULL", level="error"}', values: '1x20'}
      - {series: 'quorate_problem{job="quorate", instance="n2", about="disk", action="write", reason="FULL", level="error"}', values: '1x20'}
      - {series: 'quorate_problem{job="quorate", instance="n1", about="kafka", action="transfer", reason="QUOTA", level="warning"}', values: '1x20'}
    alert_rule_test:
      - {alertname: QuorateKafkaIsImpaired, eval_time: 5m, exp_alerts: []}
      - alertname: QuorateKafkaOrDiskFails
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, about: disk, action: write, reason: FULL}
            exp_annotations:
              summary: "Tasks are held up by a disk problem (write: FULL). Run `quorate status` for the remedy."
      - alertname: QuorateKafkaIsImpaired
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, action: transfer, reason: QUOTA}
            exp_annotations:
              summary: "Kafka refuses or throttles some requests (transfer: QUOTA). Run `quorate status` for the remedy."

  - name: deleted tasks raise one alert of their own
    interval: 1m
    input_series:
      - {series: 'quorate_problem{job="quorate", instance="n1", about="kafka", action="keep", reason="TASKS_DELETED", level="error"}', values: '1x20'}
    alert_rule_test:
      - {alertname: QuorateKafkaOrDiskFails, eval_time: 5m, exp_alerts: []}
      - alertname: QuorateTasksWereDeleted
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: "Kafka has deleted unfinished tasks. Run `quorate status` for the topics, and check their retention."

  - name: a task waits for a worker for more than 15 minutes
    interval: 1m
    input_series:
      - {series: 'quorate_queue_oldest_waiting_seconds{job="quorate", handler="mail", instance="n1"}', values: '0+60x30'}
      - {series: 'quorate_queue_blocked{job="quorate", handler="mail", instance="n1", reason="busy"}', values: '1x30'}
      - {series: 'quorate_queue_oldest_waiting_seconds{job="quorate", handler="limited", instance="n1"}', values: '0+60x30'}
      - {series: 'quorate_queue_blocked{job="quorate", handler="limited", instance="n1", reason="named-limit"}', values: '1x30'}
    alert_rule_test:
      - {alertname: QuorateTasksWaitLong, eval_time: 15m, exp_alerts: []}
      - alertname: QuorateTasksWaitLong
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, handler: mail}
            exp_annotations:
              summary: "A task of handler mail has waited for a worker for 25m 0s. Add workers, or find the handler that is filling its lane."

  - name: tasks pile up for a handler that no node has, and delayed tasks do not count
    interval: 1m
    input_series:
      - {series: 'quorate_kafka_lag_tasks{job="quorate", lane="parked", instance="n1"}', values: '0+2x40'}
      - {series: 'quorate_kafka_lag_tasks{job="quorate", lane="delayed", instance="n1"}', values: '500x40'}
    alert_rule_test:
      - {alertname: QuorateTasksAreParked, eval_time: 20m, exp_alerts: []}
      - alertname: QuorateTasksAreParked
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "70 tasks cannot run because they are paused, in doubt or without a handler. Run `quorate status`."

  - name: the failure alert fires only for a handler whose runs mostly fail
    interval: 1m
    input_series:
      - {series: 'quorate_tasks_started_total{job="quorate", handler="mail", instance="n1"}', values: '0+10x20'}
      - {series: 'quorate_tasks_failed_total{job="quorate", handler="mail", instance="n1"}', values: '0+8x20'}
      - {series: 'quorate_tasks_started_total{job="quorate", handler="add", instance="n1"}', values: '0+10x20'}
      - {series: 'quorate_tasks_failed_total{job="quorate", handler="add", instance="n1"}', values: '0+1x20'}
    alert_rule_test:
      - alertname: QuorateHandlerFails
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, handler: mail}
            exp_annotations:
              summary: "More than half of the runs of handler mail are failing. Run `quorate tasks --state failed` to see the errors."

  - name: a task fails permanently
    interval: 1m
    input_series:
      - {series: 'quorate_tasks_dead_total{job="quorate", handler="mail", instance="n1"}', values: '0x5 1x20'}
    alert_rule_test:
      - {alertname: QuorateTasksDied, eval_time: 5m, exp_alerts: []}
      - alertname: QuorateTasksDied
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, handler: mail}
            exp_annotations:
              summary: "Tasks of handler mail failed permanently and are in the dead-letter queue. Run `quorate dead list`, then retry or discard them."
      - {alertname: QuorateTasksDied, eval_time: 20m, exp_alerts: []}

  - name: a rare task fails permanently on its first run after a restart, and is discarded later
    interval: 1m
    input_series:
      - {series: 'quorate_tasks_dead_total{job="quorate", handler="monthly", instance="n1"}', values: '_x5 1x20'}
      - {series: 'quorate_dead_open_tasks{job="quorate", instance="n1"}', values: '0x4 1x10 0x9'}
    alert_rule_test:
      - {alertname: QuorateDeadLetterQueueHasTasks, eval_time: 4m, exp_alerts: []}
      - alertname: QuorateDeadLetterQueueHasTasks
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "1 tasks are in the dead-letter queue. Run `quorate dead list`, then retry or discard them."
      - {alertname: QuorateDeadLetterQueueHasTasks, eval_time: 20m, exp_alerts: []}

  - name: tasks in doubt are counted once, although every node reports them
    interval: 1m
    input_series:
      - {series: 'quorate_tasks_in_doubt{job="quorate", instance="n1"}', values: '0 0 2x5'}
      - {series: 'quorate_tasks_in_doubt{job="quorate", instance="n2"}', values: '0 0 2x5'}
    alert_rule_test:
      - {alertname: QuorateTasksInDoubt, eval_time: 1m, exp_alerts: []}
      - alertname: QuorateTasksInDoubt
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: "2 tasks are in doubt. Run `quorate doubt list`, find out whether each took effect, and resolve it."

  - name: a certificate expires within two weeks
    interval: 1m
    input_series:
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate", instance="n1"}', values: '86460x5'}
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate", instance="n2"}', values: '8640000x5'}
    alert_rule_test:
      - alertname: QuorateCertificateEnds
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: "The certificate or CA of n1 expires in 1d 0h 0m 0s. Renew the file that its log names in `certificate_expires_soon`."

  - name: a disk takes more than 100 ms to flush
    interval: 1m
    input_series:
      - {series: 'quorate_ledger_flush_seconds_sum{job="quorate", instance="n1"}', values: '0+30x20'}
      - {series: 'quorate_ledger_flush_seconds_count{job="quorate", instance="n1"}', values: '0+60x20'}
      - {series: 'quorate_ledger_flush_seconds_sum{job="quorate", instance="n2"}', values: '0+1x20'}
      - {series: 'quorate_ledger_flush_seconds_count{job="quorate", instance="n2"}', values: '0+60x20'}
    alert_rule_test:
      - alertname: QuorateDiskIsSlow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: "Ledger disk flushes on n1 take 500ms on average, which can delay tasks. Check the disk of --data-dir."
