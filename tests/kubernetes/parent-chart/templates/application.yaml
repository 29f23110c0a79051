{{- /* Like many charts, this one has a template with a common name, and objects with the name of the release. */ -}}
{{- define "zk.labels" -}}
app: {{ .Release.Name }}
app.kubernetes.io/name: application
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
data:
  {{- with .Subcharts.zookeeper }}
  ZK_SERVER: {{ include "zk-server.connectString" . }}
  ZK_SERVICE: {{ include "zk-server.serviceAddress" . }}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  selector: {{- include "zk.labels" . | nindent 4 }}
  ports: [{name: http, port: 80}]
