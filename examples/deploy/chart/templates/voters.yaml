{{- $name := include "quorate.name" . }}
{{- $labels := include "quorate.labels" (list . "voter") }}
{{- $count := int .Values.voters.count }}
{{- $recorded := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" dict }}
{{- $before := get $recorded "quorate.io/voters" | int }}
{{- if and (lt $count $before) (not .Values.voters.shrink) }}
{{- fail (printf "voters.count was %d, and %d could cost the quorum: run `quorate member remove` for the last voters, then set voters.shrink=true" $before $count) }}
{{- end }}
{{- if and (lt $count $before) (eq (get $recorded "quorate.io/shrink") "true") }}
{{- fail (printf "voters.shrink=true is left from an earlier upgrade, and %d voters could cost the quorum: upgrade with voters.count=%d and voters.shrink=false, run `quorate member remove` for the last voters, then repeat this upgrade with voters.shrink=true" $count $before) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
  annotations: {quorate.io/voters: {{ quote $count }}, quorate.io/shrink: {{ quote .Values.voters.shrink }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ $count }}
  podManagementPolicy: Parallel # no voter is ready before a quorum runs
  updateStrategy: {type: OnDelete} # the updater replaces the pods
  selector: {matchLabels: {{ $labels }}}
  template:
    {{- include "quorate.voterTemplate" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        {{- include "quorate.claimSpec" . | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true # voters must find each other before they become ready
  selector: {{ $labels }}
  ports:
    - {name: raft, port: 7000, appProtocol: tcp}
    - {name: api, port: 7001, appProtocol: tls}
    - {name: submits, port: 7002, appProtocol: tls}
    - {name: workers, port: 7003, appProtocol: tls}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-web
  labels: {{ $labels }}
spec:
  ipFamilyPolicy: PreferDualStack
  selector: {{ $labels }}
  ports:
    - {name: https, port: 7010, appProtocol: https}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
