# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a lane is stalled when it has queued tasks, runs none, and is not paused
    interval: 15s
    input_series:
      - {series: 'quorate_lane_waiting_tasks{lane="cpu-long", instance="n1"}', values: '5x40'}
      - {series: 'quorate_lane_running_tasks{lane="cpu-long", instance="n1"}', values: '0x40'}
      - {series: 'quorate_lane_paused{lane="cpu-long", instance="n1"}', values: '0x40'}
      - {series: 'quorate_lane_waiting_tasks{lane="io-long", instance="n1"}', values: '5x40'}
      - {series: 'quorate_lane_running_tasks{lane="io-long", instance="n1"}', values: '0x40'}
      - {series: 'quorate_lane_paused{lane="io-long", instance="n1"}', values: '1x40'}
      - {series: 'quorate_lane_waiting_tasks{lane="io-short", instance="n1"}', values: '5x40'}
      - {series: 'quorate_lane_running_tasks{lane="io-short", instance="n1"}', values: '0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1'}
      - {series: 'quorate_lane_paused{lane="io-short", instance="n1"}', values: '0x40'}
    alert_rule_test:
      - {alertname: QuorateLaneStalls, eval_time: 30s, exp_alerts: []}
      - alertname: QuorateLaneStalls
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, lane: cpu-long}
            exp_annotations:
              summary: "Lane cpu-long has queued tasks but none is running. Run `quorate lanes --why` to see the scheduling decisions."

  - name: the leader alert fires only after the cluster loses its leader
    interval: 15s
    input_series:
      - {series: 'quorate_ledger_has_leader{instance="n1"}', values: '1x8 0x20'}
      - {series: 'quorate_ledger_has_leader{instance="n2"}', values: '1x8 0x20'}
    alert_rule_test:
      - {alertname: QuorateHasNoLeader, eval_time: 2m, exp_alerts: []}
      - alertname: QuorateHasNoLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "The cluster has no leader and cannot record tasks as executed. Restore a quorum (a majority of the voters)."}

  - name: the failure alert fires only for a handler whose runs mostly fail
    interval: 1m
    input_series:
      - {series: 'quorate_tasks_started_total{handler="mail", instance="n1"}', values: '0+10x20'}
      - {series: 'quorate_tasks_failed_total{handler="mail", instance="n1"}', values: '0+8x20'}
      - {series: 'quorate_tasks_started_total{handler="add", instance="n1"}', values: '0+10x20'}
      - {series: 'quorate_tasks_failed_total{handler="add", instance="n1"}', values: '0+1x20'}
    alert_rule_test:
      - alertname: QuorateHandlerFails
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, handler: mail}
            exp_annotations: {summary: "More than half of the runs of handler mail are failing. Run `quorate tasks --state failed` to see the errors."}
