{{/* The voters' pod template. It must not depend on `workers`, or deploying them would restart the voters. */}}
{{- define "quorate.voterTemplate" -}}
metadata:
  labels: {{ include "quorate.labels" (list . "voter") }}
  {{- with .Values.voters.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "quorate.podSpec" (dict "root" . "role" "operate" "hasKey" true "own" (include "quorate.voter" .) "user" .Values.voters) | nindent 2 }}
{{- end }}

{{- define "quorate.voter" -}}
{{- $labels := include "quorate.labels" (list . "voter") -}}
{{- $host := printf "$(POD).%s" (include "quorate.domain" .) -}}
pod:
  terminationGracePeriodSeconds: {{ add .Values.graceSeconds 25 }}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ $labels }}}}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" .Values.voters.requireZones }}
      labelSelector: {matchLabels: {{ $labels }}}
  volumes:
    - {name: tokens, secret: {secretName: {{ include "quorate.tokensSecret" . | quote }}}}
    {{- range $number, $secret := .Values.kafka.secrets }}
    - {name: kafka-{{ $number }}, secret: {secretName: {{ quote $secret }}}}
    {{- end }}
container:
  name: node
  command: [quorate, node]
  args:
    - --name=$(POD)
    - --listen={{ $host }}:7000
    - --api={{ $host }}:7001
    - --submit-port=7002
    - --workers-listen={{ $host }}:7003
    - "--probes=[::]:7010"
    - "--bind=::"
    - --peers={{ include "quorate.addresses" (list . 7000) }}
    - --data-dir=/data/ledger
    - {{ printf "--kafka=%s" (join "," .Values.kafka.brokers) | quote }}
    - --prefix={{ .Values.kafka.prefix | default (printf "$(VOTERS_NAMESPACE).%s" (include "quorate.name" .)) }}
    - --tls-dir=/etc/quorate/tls
    - --api-tokens=/etc/quorate/tokens/tokens
    - --workers-token-file=/etc/quorate/tokens/workers
    - --grace-s={{ int .Values.graceSeconds }}
    - --result-ttl-s={{ int .Values.resultTtlSeconds }}
    {{- include "quorate.handlerArgs" .Values.voters | nindent 4 }}
  {{- if or .Values.voters.celeryApp .Values.kafka.properties }}
  env:
    {{- if .Values.voters.celeryApp }}
    - {name: CELERY_BROKER_URL, value: "quorate://"}
    {{- end }}
    {{- range $name, $value := .Values.kafka.properties }}
    - {name: QUORATE_KAFKA_{{ $name | replace "." "_" | upper }}, value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}}
    {{- end }}
  {{- end }}
  ports:
    - {name: raft, containerPort: 7000}
    - {name: api, containerPort: 7001}
    - {name: submits, containerPort: 7002}
    - {name: workers, containerPort: 7003}
    - {name: web, containerPort: 7010}
  resources: {{ toJson .Values.voters.resources }}
  {{- include "quorate.probes" . | nindent 2 }}
  volumeMounts:
    - {name: data, mountPath: /data}
    - {name: tokens, mountPath: /etc/quorate/tokens, readOnly: true}
    {{- range $number, $secret := .Values.kafka.secrets }}
    - {name: kafka-{{ $number }}, mountPath: /etc/quorate/kafka/{{ $secret }}, readOnly: true}
    {{- end }}
{{- end }}

{{- define "quorate.claimSpec" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .Values.voters.storage }}}}
{{- with .Values.voters.storageClass }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* The user's settings that decide whether and where a pod with the voters' image may run, for the other such pods. */}}
{{- define "quorate.likeVoters" -}}
{{ dict "pod" (pick (.Values.voters.pod | default dict) "securityContext" "nodeSelector" "tolerations") | toJson }}
{{- end }}
