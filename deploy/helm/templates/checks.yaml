{{- /* Values that the schema cannot refuse with a helpful message. */ -}}
{{- $values := .Values }}
{{- if and (include "zk.hasTls" .) (not $values.tls.existingSecret) (not $values.tls.issuerRef) }}
{{- fail "TLS needs a certificate: set tls.existingSecret or tls.issuerRef" }}
{{- end }}
{{- if and (include "zk.hasSasl" .) (not $values.sasl.existingSecret) }}
{{- fail "SASL needs a JAAS file: set sasl.existingSecret" }}
{{- end }}
{{- if and $values.backup.enabled (not $values.superUser.existingSecret) }}
{{- fail "backups need the super user: create a secret with the key password, and set superUser.existingSecret" }}
{{- end }}
{{- if and (or $values.metrics.serviceMonitor $values.metrics.prometheusRule) (not $values.metrics.enabled) }}
{{- fail "metrics.serviceMonitor and metrics.prometheusRule need metrics.enabled=true" }}
{{- end }}

{{- /* During a rolling restart, servers of two steps must be able to connect to each other. */ -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $running := . }}
{{- $steps := dict "none" 0 "accept" 1 "use" 2 "require" 3 }}
{{- range list "tls" "sasl" }}
{{- $from := dig "metadata" "annotations" (printf "zk-server/%s-servers" .) "none" $running }}
{{- $to := (get $values .).servers }}
{{- $distance := sub (get $steps $to) (get $steps $from) }}
{{- if gt (mul $distance $distance) 1 }}
{{- fail (printf "%s.servers cannot change from %s to %s while servers run: use one upgrade for each of the steps none, accept, use, require" . $from $to) }}
{{- end }}
{{- if and (ne $from $to) (ne (dig "status" "currentRevision" "" $running) (dig "status" "updateRevision" "" $running)) }}
{{- fail (printf "%s.servers cannot change before the last rolling restart has ended: run kubectl rollout status statefulset/%s" . $.Release.Name) }}
{{- end }}
{{- end }}
{{- end }}
