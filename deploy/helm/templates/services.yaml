# Clients connect to this name.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
spec:
  selector: { {{- include "zk.selector" . }}}
  ports:
    {{- if ne .Values.tls.clients "require" }}
    - {name: client, port: 2181}
    {{- end }}
    {{- if ne .Values.tls.clients "none" }}
    - {name: secure-client, port: 2281}
    {{- end }}
---
# The names of the servers. Servers must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-servers
  labels:
    app.kubernetes.io/component: servers
    {{- include "zk.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{- include "zk.selector" . }}}
  ports:
    - {name: quorum, port: 2888}
    - {name: election, port: 3888}
    {{- if .Values.metrics.enabled }}
    - {name: metrics, port: 7000}
    {{- end }}
