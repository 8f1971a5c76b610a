{{- define "quorate.backup" -}}
pod:
  restartPolicy: Never
  volumes: [{name: backup, persistentVolumeClaim: {claimName: {{ quote .Values.backup.claim }}}}]
container:
  name: backup
  command: [quorate, ledger, save, /backup, --keep={{ int .Values.backup.keep }}]
  resources: {{ toJson .Values.voters.resources }}
  volumeMounts: [{name: backup, mountPath: /backup}]
{{- end }}

{{- define "quorate.restore" -}}
{{- $first := printf "%s-0" (include "quorate.name" .) -}}
pod:
  restartPolicy: Never
  volumes:
    - {name: backup, persistentVolumeClaim: {claimName: {{ quote .Values.backup.claim }}}}
    - {name: data, persistentVolumeClaim: {claimName: data-{{ $first }}}}
container:
  name: restore
  command: [quorate, ledger, restore]
  args: [/backup, --data-dir=/data/ledger, "--listen={{ $first }}.{{ include "quorate.domain" . }}:7000", --yes]
  resources: {{ toJson .Values.voters.resources }}
  volumeMounts: [{name: backup, mountPath: /backup, readOnly: true}, {name: data, mountPath: /data}]
{{- end }}

{{- if .Values.backup.claim }}
{{- $name := include "quorate.name" . }}
{{- $labels := include "quorate.labels" (list . "backup") }}
{{- $user := include "quorate.likeVoters" . | fromJson }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{ $labels }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 1800
      template:
        metadata: {labels: {{ $labels }}}
        spec:
          {{- include "quorate.podSpec" (dict "root" . "role" "operate" "own" (include "quorate.backup" .) "user" $user) | nindent 10 }}
---
# What an operator creates to restore a backup. The first voter's volume is new, so it is in the zone of the backups.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-restore
  labels: {{ $labels }}
data:
  manifest: |
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data-{{ $name }}-0
      labels: {{ include "quorate.labels" (list . "voter") }}
    spec:
      {{- include "quorate.claimSpec" . | nindent 6 }}
    ---
    apiVersion: batch/v1
    kind: Job
    metadata:
      name: {{ $name }}-restore
      labels: {{ $labels }}
    spec:
      backoffLimit: 0
      template:
        metadata: {labels: {{ $labels }}}
        spec:
          {{- include "quorate.podSpec" (dict "root" . "role" "read" "own" (include "quorate.restore" .) "user" $user) | nindent 10 }}
{{- end }}
