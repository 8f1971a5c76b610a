{{/* Takes a dict with the chart's context, and the group's values and labels. */}}
{{- define "quorate.worker" -}}
{{- $usesApi := eq (.group.connect | default "") "api" -}}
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
  command: [quorate, worker]
  args:
    - --name=$(POD)
    {{- if $usesApi }}
    - --api={{ include "quorate.addresses" (list .root 7001) }}
    {{- else }}
    - --node={{ include "quorate.addresses" (list .root 7003) }}
    - --spread
    {{- end }}
    - --ca=/etc/quorate/tls/ca.crt
    - "--probes=[::]:7010"
    - --grace-s={{ int .root.Values.graceSeconds }}
    {{- include "quorate.handlerArgs" .group | nindent 4 }}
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
    {{- end }}
  resources: {{ .group.resources | default (dict "limits" (dict "cpu" "1" "memory" "1Gi")) | toJson }}
  {{- include "quorate.probes" . | nindent 2 }}
{{- end }}
{{- range $key, $group := .Values.workers }}
{{- if $group }}
{{- $name := printf "%s-workers-%s" (include "quorate.name" $) $key }}
{{- $labels := include "quorate.labels" (list $ "worker") | fromYaml | merge (dict "quorate.io/group" $key) | toJson }}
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
      {{- include "quorate.podSpec" (dict "root" $ "role" (ternary "" "submit" (eq ($group.connect | default "") "api")) "own" $own "user" $group) | nindent 6 }}
{{- with $group.autoscaling }}
{{- $cluster := printf "job=%q, namespace=%q" (include "quorate.job" $) $.Release.Namespace }}
{{- $series := printf "{%s, handler=~%q}" $cluster .handlers }}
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
