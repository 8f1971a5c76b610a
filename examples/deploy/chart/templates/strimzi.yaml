{{- with .Values.strimzi }}
{{- if .cluster }}
{{- $name := printf "%s-%s" $.Release.Namespace (include "quorate.name" $) }}
{{- $prefix := include "quorate.prefix" $ }}
{{- $namespace := .namespace | default $.Release.Namespace }}
{{- $labels := include "quorate.labels" (list $ "kafka") | fromYaml | merge (dict "strimzi.io/cluster" .cluster) | toJson }}
{{- $versions := $.Capabilities.APIVersions }}
{{- $version := ternary "v1beta2" "v1" (and ($versions.Has "kafka.strimzi.io/v1beta2") (not ($versions.Has "kafka.strimzi.io/v1"))) }}
{{- $replicas := int .replicas }}
{{- range $suffix, $topic := $.Files.Get "topics.json" | fromJson }}
{{- $config := $topic.config }}
{{- if ge $replicas 3 }}{{ $_ := set $config "min.insync.replicas" "2" }}{{ end }}
{{- if eq $suffix "results" }}
{{- $keptMs := mul 1000 $.Values.resultTtlSeconds }}
{{- $marginMs := max 600000 (div $keptMs 8) }}
{{- $_ := set $config "retention.ms" (add $keptMs $marginMs | toString) }}
{{- $_ := set $config "segment.ms" (toString $marginMs) }}
{{- end }}
---
apiVersion: kafka.strimzi.io/{{ $version }}
kind: KafkaTopic
metadata:
  name: {{ $name }}.{{ $suffix }}
  namespace: {{ quote $namespace }}
  labels: {{ $labels }}
  annotations: {helm.sh/resource-policy: keep} # Strimzi would delete the topic and its tasks with this resource
spec:
  topicName: {{ $prefix }}.{{ $suffix }}
  {{- $present := lookup (printf "kafka.strimzi.io/%s" $version) "KafkaTopic" $namespace (printf "%s.%s" $name $suffix) }}
  {{- /* Kafka cannot remove partitions, so they stay when voters are removed. */}}
  partitions: {{ max (get $topic.partitions (toString $.Values.voters.count)) (dig "spec" "partitions" 0 $present) }}
  replicas: {{ $replicas }}
  config: {{ toJson $config }}
{{- end }}
{{- if .authentication }}
---
apiVersion: kafka.strimzi.io/{{ $version }}
kind: KafkaUser
metadata:
  name: {{ $name }}
  namespace: {{ quote $namespace }}
  labels: {{ $labels }}
spec:
  authentication: {type: {{ .authentication }}}
  {{- if ne (toString .acls) "false" }}
  authorization:
    type: simple
    acls:
      # Without Create and Alter, because Strimzi creates the topics and their partitions.
      - resource: {type: topic, patternType: prefix, name: {{ $prefix }}.}
        operations: [Describe, Read, Write, Delete, DescribeConfigs, AlterConfigs]
      - resource: {type: group, patternType: prefix, name: {{ $prefix }}.}
        operations: [Read]
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
