# Alert rules for Prometheus. Each says in its summary what happened and what to do; docs/operate/monitoring.md explains the metrics.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeIsSilent
        expr: up{job="quorate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gives no metrics. Its tasks run on the others while a majority is there."

      - alert: QuorateHasNoLeader
        expr: max(quorate_ledger_has_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node leads, so nothing new is taken. Bring back a majority of the members."

      - alert: QuorateMemberIsAway
        expr: max(quorate_members) > min(quorate_members_connected)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A member cannot be reached by another. `quorate nodes` shows which."

      - alert: QuorateNodeTakesNoWork
        expr: quorate_node_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs and takes no work. Its /readyz says why."

      # Work waits, nothing runs, nothing is paused.
      - alert: QuorateLaneStalls
        expr: >
          min_over_time(sum by (lane) (quorate_lane_waiting_tasks)[2m:15s]) > 0
          and max_over_time(sum by (lane) (quorate_lane_running_tasks)[2m:15s]) == 0
          and max by (lane) (quorate_lane_paused) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Tasks of the lane {{ $labels.lane }} wait and none runs. `quorate lanes --why` tells what the nodes decided."

      - alert: QuorateTasksWaitLong
        expr: max by (lane) (quorate_lane_oldest_waiting_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A task of the lane {{ $labels.lane }} has waited {{ $value | humanizeDuration }}. Add workers, or look what fills the lane."

      - alert: QuorateHandlerFails
        expr: >
          sum by (handler) (rate(quorate_tasks_failed_total[10m])) / sum by (handler) (rate(quorate_tasks_started_total[10m])) > 0.5
          and sum by (handler) (increase(quorate_tasks_failed_total[10m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "More than half of the runs of {{ $labels.handler }} fail."

      - alert: QuorateTasksDied
        expr: sum by (handler) (increase(quorate_tasks_dead_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Tasks of {{ $labels.handler }} failed for good. `quorate dead list` shows them; retry or discard them."

      - alert: QuorateTasksInDoubt
        expr: max(quorate_tasks_in_doubt) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks wait for a decision whether they had their effect: `quorate doubt list`."

      - alert: QuorateCertificateEnds
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} runs out in {{ $value | humanizeDuration }}: renew it with `quorate certs`."

      - alert: QuorateDiskIsSlow
        expr: rate(quorate_ledger_flush_seconds_sum[5m]) / rate(quorate_ledger_flush_seconds_count[5m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A flush of the ledger's disk on {{ $labels.instance }} takes {{ $value | humanizeDuration }}: each task waits for it."
