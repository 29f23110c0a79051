apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
data:
  zoo.cfg: | {{- include "zk.config" . | nindent 4 }}
  member.sh: | {{- .Files.Get "files/member.sh" | trim | nindent 4 }}
  {{- if .Values.backup.enabled }}
  backup.sh: | {{- .Files.Get "files/backup.sh" | trim | nindent 4 }}
  {{- end }}
  {{- if .Values.awaitRestore }}
  await-restore: ""
  {{- end }}
