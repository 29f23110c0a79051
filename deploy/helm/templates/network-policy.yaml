{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
spec:
  podSelector: {matchLabels: { {{- include "zk.selector" . }}}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2181}, {port: 2281}]
      from: {{ toJson .Values.networkPolicy.clientsFrom }}
    # The quorum port, the reports of member.sh, and the election port.
    - ports: [{port: 2888}, {port: 2889}, {port: 3888}]
      from: [{podSelector: {matchLabels: { {{- include "zk.selector" . }}}}}]
    # Backups, tests and the web console.
    - ports: [{port: 2181}, {port: 2281}, {port: 8080}]
      from:
        - podSelector:
            matchLabels: {{- include "zk.labels" . | nindent 14 }}
    {{- if .Values.metrics.enabled }}
    - ports: [{port: 7000}]
      from: {{ toJson .Values.networkPolicy.metricsFrom }}
    {{- end }}
{{- end }}
