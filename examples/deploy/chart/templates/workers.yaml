{{/* Takes a dict with the chart's context, and the group's values and labels. */}}
{{- define "quorate.worker" -}}
{{- $usesApi := include "quorate.usesApi" .group -}}
pod:
  {{- if $usesApi }}
  volumes:
    - name: worker-token
      secret: {secretName: {{ include "quorate.tokensSecret" .root | quote }}, items: [{key: worker, path: token}]}
  {{- end }}
  terminationGracePeriodSeconds: {{ add .root.Values.graceSeconds 15 }}
  topologySpreadConstraints:
    {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
    - {topologyKey: {{ . }}, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ $.labels }}}}
    {{- end }}
container:
  name: worker
  image: {{ quote .group.image }}
  {{- if .group.celeryWorker }}
  {{- include "quorate.celeryWorker" .group | nindent 2 }}
  {{- else }}
  command: [quorate, worker]
  args:
    - --name=$(POD)
    {{- if $usesApi }}
    - --api={{ include "quorate.addresses" (list .root 7001) }}
    {{- else }}
    - --node={{ include "quorate.addresses" (list .root 7003) }}
    {{- end }}
    - --ca=/etc/quorate/tls/ca.crt
    - "--probes=[::]:7010"
    - --grace-s={{ int .root.Values.graceSeconds }}
    {{- include "quorate.handlerArgs" .group | nindent 4 }}
  {{- include "quorate.probes" . | nindent 2 }}
  {{- end }}
  {{- if $usesApi }}
  volumeMounts:
    - {name: worker-token, mountPath: /etc/quorate/worker, readOnly: true}
  {{- end }}
  env:
    {{- if $usesApi }}
    - {name: QUORATE_TOKEN_FILE, value: /etc/quorate/worker/token}
    {{- else }}
    - {name: QUORATE_WORKERS_TOKEN, valueFrom: {secretKeyRef: {name: {{ include "quorate.tokensSecret" .root | quote }}, key: workers}}}
    {{- end }}
    {{- if .group.celeryApp }}
    - {name: CELERY_BROKER_URL, value: "quorate://"}
    {{- else if .group.celeryWorker }}
    - {name: CELERY_BROKER_URL, value: "quorate://{{ include "quorate.addresses" (list .root 7001) }}"}
    {{- end }}
  resources: {{ .group.resources | default (dict "limits" (dict "cpu" "1" "memory" "1Gi")) | toJson }}
{{- end }}
{{- /* The command and the probes of Celery's own worker. Takes the group's values. */}}
{{- define "quorate.celeryWorker" -}}
command: [celery, {{ printf "--app=%s" .celeryWorker | quote }}, worker]
args:
  - --hostname=celery@$(POD)
  {{- with .celeryQueues }}
  - {{ printf "--queues=%s" (join "," .) | quote }}
  {{- end }}
  {{- range .args }}
  - {{ quote . }}
  {{- end }}
{{- /* A ping imports the application and needs a voter, so it is rare, and a short outage restarts no worker. */}}
{{- $ping := list "sh" "-c" `exec celery --app="$0" inspect ping --destination="celery@$POD" --timeout=10` .celeryWorker | toJson }}
startupProbe: {exec: {command: {{ $ping }}}, periodSeconds: 10, timeoutSeconds: 60, failureThreshold: 30}
livenessProbe: {exec: {command: {{ $ping }}}, periodSeconds: 120, timeoutSeconds: 60, failureThreshold: 5}
{{- end }}
{{- range $key, $group := .Values.workers }}
{{- if $group }}
{{- $name := printf "%s-workers-%s" (include "quorate.name" $) $key }}
{{- $labels := include "quorate.labels" (list $ "worker") | fromYaml | merge (dict "quorate.io/group" $key) | toJson }}
{{- if and $group.celeryWorker (or $group.handlers $group.celeryApp (eq ($group.connect | default "api") "workers-listen")) }}
{{- fail (printf "workers.%s.celeryWorker cannot be combined with handlers, celeryApp or connect: workers-listen" $key) }}
{{- end }}
{{- $own := include "quorate.worker" (dict "root" $ "group" $group "labels" $labels) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  {{- if and (hasKey $group "replicas") (not $group.autoscaling) }}
  replicas: {{ int $group.replicas }}
  {{- end }}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      {{- with $group.annotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "quorate.podSpec" (dict "root" $ "role" (ternary "submit" "" (empty (include "quorate.usesApi" $group))) "own" $own "user" $group) | nindent 6 }}
{{- with $group.autoscaling }}
{{- $cluster := printf "job=%q, namespace=%q" (include "quorate.job" $) $.Release.Namespace }}
{{- $queues := list }}
{{- range $group.celeryQueues }}{{ $queues = append $queues (regexQuoteMeta .) }}{{ end }}
{{- if not (or .handlers $queues) }}
{{- fail (printf "workers.%s.autoscaling needs handlers, unless the group has celeryQueues" $key) }}
{{- end }}
{{- $handlers := .handlers | default (printf "[^@]*@(%s)" (join "|" $queues)) }}
{{- $series := printf "{%s, handler=~%q}" $cluster $handlers }}
{{- $threshold := .workSeconds | default 60 | int }}
{{- /* One worker for each task is the most that can have work. */}}
{{- $cap := printf "%d * (quorate_queue_waiting_tasks%s + quorate_queue_running_tasks%s)" $threshold $series $series }}
{{- if not $.Values.monitoring.enabled }}
{{- fail (printf "workers.%s.autoscaling reads the metrics that monitoring.enabled=true collects" $key) }}
{{- end }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ include "quorate.name" $ }}-{{ $key }}
  labels: {{ $labels }}
spec:
  scaleTargetRef: {name: {{ $name }}}
  minReplicaCount: {{ dig "min" 1 . | int }}
  maxReplicaCount: {{ int .max }}
  {{- with .fallback }}
  fallback: {failureThreshold: 3, replicas: {{ int . }}, behavior: currentReplicasIfHigher}
  {{- end }}
  triggers:
    - type: prometheus
      metricType: AverageValue
      metadata:
        serverAddress: {{ quote .prometheus }}
        query: >-
          sum(max by (handler) (quorate_queue_work_left_seconds{{ $series }} < {{ $cap }} or {{ $cap }}))
          or 0 * max(quorate_work_left_seconds{ {{- $cluster }}})
        threshold: {{ quote $threshold }}
        ignoreNullValues: "false"
{{- end }}
{{- end }}
{{- end }}
