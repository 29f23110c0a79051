{{- $name := include "zk-server.fullname" . -}}
{{- /* Values that the schema cannot refuse with a helpful message. */ -}}
{{- $values := .Values }}
{{- if and (hasKey $values "enabled") (not $values.enabled) }}
{{- fail (printf "enabled=false has no effect: add `condition: %s.enabled` to the dependency in Chart.yaml" .Chart.Name) }}
{{- end }}
{{- if and (include "zk-server.hasTls" .) (not $values.tls.existingSecret) (not $values.tls.issuerRef) }}
{{- fail "TLS needs a certificate: set tls.existingSecret or tls.issuerRef" }}
{{- end }}
{{- if and (include "zk-server.hasSasl" .) (not $values.sasl.existingSecret) }}
{{- fail "SASL needs a JAAS file: set sasl.existingSecret" }}
{{- end }}
{{- if and $values.backup.enabled (not $values.superUser.existingSecret) }}
{{- fail "backups need the super user: create a secret with the key password, and set superUser.existingSecret" }}
{{- end }}
{{- if and (or $values.metrics.serviceMonitor $values.metrics.prometheusRule) (not $values.metrics.enabled) }}
{{- fail "metrics.serviceMonitor and metrics.prometheusRule need metrics.enabled=true" }}
{{- end }}
{{- if and (or $values.storage.existingClaim $values.storage.existingLogClaim) (gt (add $values.replicas $values.observers) 1) }}
{{- fail (printf "servers cannot share an existing PVC: name the PVCs data-%s-0, data-%s-1 and so on, and the pods use them" $name $name) }}
{{- end }}
{{- if and $values.storage.subPath (not $values.takeOverServers) (not $values.awaitRestore) }}
{{- fail "storage.subPath can hide data, so the pods must not begin a new ensemble: set takeOverServers or awaitRestore" }}
{{- end }}
{{- if and $values.service.nodePorts (eq $values.service.type "ClusterIP") }}
{{- fail "service.nodePorts needs service.type NodePort or LoadBalancer" }}
{{- end }}
{{- range list "app" "role" "app.kubernetes.io/name" "zk-server/ensemble" }}
{{- if or (hasKey ($values.commonLabels | default dict) .) (hasKey ($values.podLabels | default dict) .) }}
{{- fail (printf "the chart selects its pods by the label %s: remove it from commonLabels and podLabels" .) }}
{{- end }}
{{- end }}
{{- $variables := dict }}
{{- range (include "zk-server.memberContainer" . | fromYaml).env }}
{{- if hasPrefix "ZOO_" .name }}
{{- fail (printf "the variable %s has no effect in this chart: use the values config, tls and sasl" .name) }}
{{- else if hasKey $variables .name }}
{{- fail (printf "the variable %s is set twice: remove it from extraEnvVars, and pass -D options in jvmFlags" .name) }}
{{- end }}
{{- $_ := set $variables .name true }}
{{- end }}

{{- /*
During a rolling restart, servers of two steps must be able to connect to each other.
`helm template` sees no cluster and skips this check. No object depends on the lookup.
*/ -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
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
{{- fail (printf "%s.servers cannot change before the last rolling restart has ended: run kubectl rollout status statefulset/%s" . $name) }}
{{- end }}
{{- end }}
{{- end }}
