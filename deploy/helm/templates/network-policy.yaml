{{- $name := include "zk-server.fullname" . -}}
{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name) | nindent 2 }}
spec:
  podSelector: {matchLabels: { {{- include "zk-server.selector" . }}}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2181}, {port: 2281}]
      {{- with .Values.networkPolicy.clientsFrom }}
      from: {{ toJson . }}
      {{- end }}
    # The quorum port, the reports of `zk pod`, and the election port.
    - ports: [{port: 2888}, {port: 2889}, {port: 3888}]
      from: [{podSelector: {matchLabels: { {{- include "zk-server.selector" . }}}}}]
    # Backups, tests and the web console.
    - ports: [{port: 2181}, {port: 2281}, {port: 8080}]
      from: [{podSelector: {matchLabels: { {{- include "zk-server.ensembleLabel" . }}}}}]
    {{- if .Values.metrics.enabled }}
    - ports: [{port: 7000}]
      {{- with .Values.networkPolicy.metricsFrom }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
{{- end }}
