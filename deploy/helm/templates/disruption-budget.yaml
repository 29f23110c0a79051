{{- $name := include "zk-server.fullname" . -}}
{{- if .Values.podDisruptionBudget.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: { {{- include "zk-server.selector" . }}, role: voter}}
{{- end }}
