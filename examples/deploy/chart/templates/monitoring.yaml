{{- if .Values.monitoring.enabled }}
{{- $name := include "quorate.name" . }}
{{- $voters := include "quorate.labels" (list . "voter") }}
{{- $labels := merge (dict) .Values.monitoring.labels (fromYaml $voters) | toJson }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  selector: {matchLabels: {{ $voters }}}
  podMetricsEndpoints:
    - port: web
      scheme: https
      tlsConfig:
        ca: {secret: {name: {{ include "quorate.tlsSecret" . | quote }}, key: ca.crt}}
        serverName: {{ $name }}.{{ .Release.Namespace }}.svc
      authorization:
        credentials: {name: {{ include "quorate.tokensSecret" . | quote }}, key: read}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ include "quorate.job" . }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  {{- .Files.Get "alerts.yml" | nindent 2 }}
{{- end }}
