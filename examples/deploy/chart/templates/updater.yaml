{{- define "quorate.updater" -}}
pod:
  serviceAccountName: {{ include "quorate.name" . }}-updater
  automountServiceAccountToken: true
container:
  name: updater
  command: [quorate, member, update-pods]
  args: [{{ include "quorate.name" . }}, "--probes=[::]:7010"]
  resources: {requests: {cpu: 20m, memory: 128Mi}, limits: {memory: 256Mi}}
  {{- include "quorate.probes" . | nindent 2 }}
{{- end }}
{{- $voters := include "quorate.name" . }}
{{- $name := printf "%s-updater" $voters }}
{{- $labels := include "quorate.labels" (list . "updater") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  replicas: 1
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}} # the old updater stays if the new image is broken
  progressDeadlineSeconds: {{ mul .Values.voters.count (add .Values.graceSeconds 600) }}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations:
        # A new updater is ready once the voters are current, so this makes `helm upgrade --wait` wait for them.
        quorate.io/voter-template: {{ include "quorate.voterTemplate" . | sha256sum }}
    spec:
      {{- include "quorate.podSpec" (dict "root" . "role" "read" "own" (include "quorate.updater" .) "user" (include "quorate.likeVoters" . | fromJson)) | nindent 6 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
{{- $pods := list }}
{{- range until 32 }}{{ $pods = append $pods (printf "%s-%d" $voters .) }}{{ end }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $voters }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  # Only the pods of this StatefulSet, with room for non-voting nodes.
  - {apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: [{{ join ", " $pods }}]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: [{{ join ", " $pods }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}}]
