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
  {{- with (lookup "v1" "Secret" .Release.Namespace (include "quorate.tokensSecret" .)).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $file := "" }}
  {{- range list "operate" "submit" "read" }}
  {{- $token := randAlphaNum 43 }}
  {{- $file = printf "%s%s %s %s\n" $file . . $token }}
  {{ . }}: {{ b64enc $token }}
  {{- end }}
  tokens: {{ b64enc $file }}
  workers: {{ randAlphaNum 43 | b64enc }}
  {{- end }}
{{- end }}
