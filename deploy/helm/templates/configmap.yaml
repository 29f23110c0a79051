{{- $name := include "zk-server.fullname" . -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name) | nindent 2 }}
data:
  zoo.cfg: | {{- include "zk-server.config" . | nindent 4 }}
  {{- if .Values.backup.enabled }}
  backup.sh: | {{- .Files.Get "files/backup.sh" | trim | nindent 4 }}
  {{- end }}
  {{- if .Values.awaitRestore }}
  await-restore: ""
  {{- end }}
  {{- with .Values.takeOverServers }}
  take-over-servers: {{ quote . }}
  {{- end }}
