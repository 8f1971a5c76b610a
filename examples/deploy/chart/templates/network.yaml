{{- $name := include "quorate.name" . }}
{{- $voters := include "quorate.labels" (list . "voter") }}
{{- with .Values.ingress }}
{{- if .host }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels: {{ $voters }}
  annotations: {{ toJson .annotations }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote .host }}]
      {{- with .tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote .host }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: {{ $name }}-web, port: {name: https}}}}
{{- end }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{ $voters }}
spec:
  podSelector: {matchLabels: {{ $voters }}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {{ $voters }}}}]
    - from: [{podSelector: {matchLabels: {{ omit (fromYaml $voters) "app.kubernetes.io/component" | toJson }}}}]
      ports: [{port: api}, {port: submits}, {port: workers}]
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports: [{port: api}, {port: submits}, {port: web}]
    {{- end }}
{{- end }}
