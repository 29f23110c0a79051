{{- $name := include "zk-server.fullname" . -}}
{{- if .Values.metrics.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name "labels" .Values.metrics.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/component: servers
      {{- include "zk-server.ensembleLabel" . | nindent 6 }}
  endpoints:
    - port: metrics
      # One job for each ensemble, and an instance that survives a new address.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ .Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.metrics.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name "labels" .Values.metrics.labels) | nindent 2 }}
{{- $job := printf "job=\"%s/%s\"" .Release.Namespace $name }}
{{- $rules := .Files.Get "files/alerts.yaml" | replace "job=\"zookeeper\"" $job }}
{{- with .Values.metrics.runbookUrl }}
{{- $rules = replace "runbook: docs/operators/alerts.md" (print "runbook_url: " .) $rules }}
{{- end }}
spec: {{- $rules | fromYaml | toYaml | nindent 2 }}
{{- end }}
