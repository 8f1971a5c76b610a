{{- define "quorate.name" -}}
{{- $name := ternary .Release.Name (printf "%s-quorate" .Release.Name) (contains "quorate" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" $name) -}}
{{- fail (printf "the name %s is not usable: choose a release name that gives at most 40 letters, digits and hyphens" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The labels of a component. Takes (list ROOT COMPONENT). */}}
{{- define "quorate.labels" -}}
{app.kubernetes.io/name: quorate, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}, app.kubernetes.io/component: {{ last . }}}
{{- end }}

{{/* The domain of the voters' names, for a container that has "quorate.env". */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}.$(VOTERS_NAMESPACE).svc
{{- end }}

{{/* The comma-separated addresses of all voters. Takes (list ROOT PORT). */}}
{{- define "quorate.addresses" -}}
{{- $root := first . -}}
{{- range $number := until (int $root.Values.voters.count) -}}
{{ if $number }},{{ end }}{{ include "quorate.name" $root }}-{{ $number }}.{{ include "quorate.domain" $root }}:{{ last $ }}
{{- end -}}
{{- end }}

{{- define "quorate.prefix" -}}
{{ .Values.kafka.prefix | default (printf "%s.%s" .Release.Namespace (include "quorate.name" .)) }}
{{- end }}

{{- define "quorate.tlsSecret" -}}
{{ .Values.tls.secret | default (printf "%s-tls" (include "quorate.name" .)) }}
{{- end }}

{{- define "quorate.tokensSecret" -}}
{{ .Values.tokens.secret | default (printf "%s-tokens" (include "quorate.name" .)) }}
{{- end }}

{{/* Not empty if a group of workers connects to the API. Takes the group's values, which may be null. */}}
{{- define "quorate.usesApi" -}}
{{ with . }}{{ if eq (.connect | default "api") "api" }}true{{ end }}{{ end }}
{{- end }}

{{/* Prometheus' job label. The alerts need it to start with "quorate". */}}
{{- define "quorate.job" -}}
quorate-{{ .Release.Name }}
{{- end }}
