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
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets/scale], resourceNames: [{{ $name }}]}
  validations:
    - expression: "!has(object.spec.replicas) || object.spec.replicas == 0 || object.spec.replicas >= {{ $count }}"
      message: "the cluster has {{ $count }} voters, and fewer pods could cost the quorum: scale a group of workers instead, or scale to 0 to stop the cluster"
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
