{{- if .Values.voters.scaleGuard }}
{{- $name := include "quorate.name" . }}
{{- $policy := printf "%s.%s.quorate.io" $name .Release.Namespace }}
{{- $count := int .Values.voters.count }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{ include "quorate.labels" (list . "voter") }}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets, statefulsets/scale], resourceNames: [{{ $name }}]}
  variables:
    # An upgrade may already have changed this policy, so the StatefulSet's own record counts where it is available.
    - name: voters
      expression: "int(oldObject.metadata.?annotations[?'quorate.io/voters'].orValue('{{ $count }}'))"
    - name: replicas
      expression: "has(object.spec.replicas) ? object.spec.replicas : 0"
    # The annotation outlasts the upgrade that set it, so it allows only the count that is recorded with it.
    - name: shrinks
      expression: >-
        object.metadata.?annotations[?'quorate.io/shrink'].orValue('') == 'true' &&
        variables.replicas >= int(object.metadata.?annotations[?'quorate.io/voters'].orValue('{{ $count }}'))
  validations:
    - expression: "variables.replicas == 0 || variables.replicas >= variables.voters || variables.shrinks"
      message: "fewer pods than voters could cost the quorum: scale a group of workers instead, or scale to 0 to stop the cluster"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{ include "quorate.labels" (list . "voter") }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
{{- end }}
