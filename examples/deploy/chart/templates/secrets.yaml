{{- $name := include "quorate.name" . }}
{{- $labels := include "quorate.labels" (list . "voter") }}
{{- $domain := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $hosts := list (printf "*.%s" $domain) (printf "*.%s.cluster.local" $domain) $domain (printf "%s-web.%s.svc" $name .Release.Namespace) "localhost" }}
{{- if .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  secretName: {{ include "quorate.tlsSecret" . | quote }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  dnsNames: {{ toJson $hosts }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  duration: 2160h
  renewBefore: 1080h # earlier than the alert about an expiring certificate
{{- else if not .Values.tls.secret }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ include "quorate.tlsSecret" . }}
  labels: {{ $labels }}
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace (include "quorate.tlsSecret" .)).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- /* The CA's key signs this one certificate and is stored nowhere. */}}
  {{- $ca := genCA (printf "%s CA" $name) 3650 }}
  {{- $certificate := genSignedCert $name nil $hosts 3650 $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
{{- if not .Values.tokens.secret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.tokensSecret" . }}
  labels: {{ $labels }}
data:
  {{- $data := (lookup "v1" "Secret" .Release.Namespace (include "quorate.tokensSecret" .)).data | default dict }}
  {{- $roles := list }}
  {{- if not $data }}
  {{- $roles = list "operate" "submit" "read" }}
  {{- $_ := set $data "workers" (randAlphaNum 43 | b64enc) }}
  {{- end }}
  {{- /* The role `worker` gets a token only when a group needs one. */}}
  {{- range .Values.workers }}
  {{- if and (include "quorate.usesApi" .) (not (hasKey $data "worker")) }}
  {{- $roles = append $roles "worker" | uniq }}
  {{- end }}
  {{- end }}
  {{- range $role := $roles }}
  {{- $token := randAlphaNum 43 }}
  {{- $lines := list (get $data "tokens" | b64dec | trim) (printf "%s %s %s\n" $role $role $token) }}
  {{- $_ := set $data "tokens" (compact $lines | join "\n" | b64enc) }}
  {{- $_ := set $data $role (b64enc $token) }}
  {{- end }}
  {{- toYaml $data | nindent 2 }}
{{- end }}
