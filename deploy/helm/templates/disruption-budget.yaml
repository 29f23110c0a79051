{{- if .Values.podDisruptionBudget.enabled -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: { {{- include "zk.selector" . }}, role: voter}}
{{- end }}
