{{/* The variables with which a `quorate` command or a `Client()` reaches the voters. Takes (list ROOT ROLE). */}}
{{- define "quorate.env" -}}
- {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
{{- /* The chart does not refer to NAMESPACE, which an application may set for its own purposes. */}}
- {name: VOTERS_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
- {name: QUORATE_API, value: {{ include "quorate.addresses" (list (first .) 7001) | quote }}}
- {name: XDG_CACHE_HOME, value: /tmp/cache} # the home directory is read-only
- {name: QUORATE_CA, value: /etc/quorate/tls/ca.crt}
{{- if last . }}
- {name: QUORATE_TOKEN, valueFrom: {secretKeyRef: {name: {{ include "quorate.tokensSecret" (first .) | quote }}, key: {{ last . }}}}}
{{- end }}
{{- end }}

{{- define "quorate.probes" -}}
startupProbe: {httpGet: {path: /livez, port: 7010}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150}
livenessProbe: {httpGet: {path: /livez, port: 7010}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
readinessProbe: {httpGet: {path: /readyz, port: 7010}, periodSeconds: 2, timeoutSeconds: 5}
{{- end }}

{{/* The last arguments of a container that can run handlers. Takes the values of the voters or of a group. */}}
{{- define "quorate.handlerArgs" -}}
{{- with .handlers }}
- {{ printf "--handlers=%s" (join "," .) | quote }}
{{- end }}
{{- with .celeryApp }}
- {{ printf "--celery-app=%s" . | quote }}
{{- end }}
{{- with .celeryQueues }}
- {{ printf "--celery-queues=%s" (join "," .) | quote }}
{{- end }}
{{- range .args }}
- {{ quote . }}
{{- end }}
{{- end }}

{{/*
Adds fields to a pod's spec or a container. Takes (list TARGET FIELDS).
The items of a list are appended, and replace those with the same name. The keys of a map are set, or removed by "".
*/}}
{{- define "quorate.extend" -}}
{{- $target := first . -}}
{{- range $field, $value := last . -}}
  {{- $old := get $target $field -}}
  {{- if and (kindIs "slice" $value) (kindIs "slice" $old) -}}
    {{- $names := list -}}
    {{- range $value }}{{ if kindIs "map" . }}{{ $names = append $names .name | compact }}{{ end }}{{ end -}}
    {{- $kept := list -}}
    {{- range $old }}{{ if not (and (kindIs "map" .) (has .name $names)) }}{{ $kept = append $kept . }}{{ end }}{{ end -}}
    {{- $value = concat $kept $value -}}
  {{- else if and (kindIs "map" $value) (kindIs "map" $old) -}}
    {{- range $key, $item := $value -}}
      {{- $_ := set $old $key $item -}}
      {{- if eq (toJson $item) `""` }}{{ $_ := unset $old $key }}{{ end -}}
    {{- end -}}
    {{- $value = $old -}}
  {{- end -}}
  {{- $_ := set $target $field $value -}}
{{- end -}}
{{- end }}

{{/*
The spec of a pod with one container, with the fields that all pods share. Takes a dict:
  root, role   the chart's context, and the role of the token in QUORATE_TOKEN, or "" for none
  own          YAML with the component's `pod` and `container` fields
  user         the user's values for the component, if any
  hasKey       whether the pod gets the voters' certificate and key, and not only the CA's certificate
*/}}
{{- define "quorate.podSpec" -}}
{{- $spec := include "quorate.commonSpec" . | fromYaml -}}
{{- $container := first $spec.containers -}}
{{- $own := fromYaml .own -}}
{{- with $own.Error }}{{ fail . }}{{ end -}}
{{- range $fields := list $own (.user | default dict) -}}
{{- include "quorate.extend" (list $spec $fields.pod) -}}
{{- include "quorate.extend" (list $container $fields.container) -}}
{{- end -}}
{{- toYaml $spec -}}
{{- end }}

{{- define "quorate.commonSpec" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .root.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
containers:
  - image: {{ quote .root.Values.image }}
    securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
    env: {{- include "quorate.env" (list .root .role) | nindent 6 }}
    volumeMounts:
      - {name: tmp, mountPath: /tmp}
      - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
volumes:
  - {name: tmp, emptyDir: {}}
  - name: tls
    secret:
      secretName: {{ include "quorate.tlsSecret" .root | quote }}
      items:
        - {key: ca.crt, path: ca.crt}
        {{- if .hasKey }}
        - {key: tls.crt, path: tls.crt}
        - {key: tls.key, path: tls.key}
        {{- end }}
{{- end }}
