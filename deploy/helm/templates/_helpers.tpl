{{- define "zk.labels" -}}
app.kubernetes.io/name: zk-server
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /* Selects the servers. The label app alone is too common. */ -}}
{{- define "zk.selector" -}}
app.kubernetes.io/name: zk-server, app: {{ quote .Release.Name }}
{{- end }}

{{- define "zk.hasTls" -}}
{{ if or (ne .Values.tls.clients "none") (ne .Values.tls.servers "none") }}true{{ end }}
{{- end }}

{{- define "zk.hasSasl" -}}
{{ if or (ne .Values.sasl.clients "none") (ne .Values.sasl.servers "none") }}true{{ end }}
{{- end }}

{{- define "zk.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" .Release.Name) }}
{{- end }}

{{- define "zk.needsClientCertificate" -}}
{{ if and (ne .Values.tls.clients "none") (eq .Values.tls.clientAuth "need") }}true{{ end }}
{{- end }}

{{- define "zk.clientPort" -}}
{{ eq .Values.tls.clients "none" | ternary 2181 2281 }}
{{- end }}

{{- /* The fields that all pods share. */ -}}
{{- define "zk.pod" -}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- end }}

{{- /* The fields that all containers share. */ -}}
{{- define "zk.container" -}}
image: {{ .Values.image.repository }}{{ with .Values.image.tag }}:{{ . }}{{ end }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* The variables with which zk logs in. */ -}}
{{- define "zk.loginEnv" -}}
{{- with .Values.superUser.existingSecret }}
- name: SUPER_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ . }}, key: password}}
{{- end }}
{{- if eq .Values.sasl.clients "require" }}
- {name: CLIENT_JVMFLAGS, value: -Djava.security.auth.login.config=/sasl/jaas.conf}
{{- end }}
{{- end }}

{{- /* The variables with which zk connects from another pod. */ -}}
{{- define "zk.clientEnv" -}}
{{- include "zk.loginEnv" . }}
{{- if ne .Values.tls.clients "none" }}
- {name: ZK_TLS_CA, value: /ca/ca.crt}
{{- end }}
{{- if include "zk.needsClientCertificate" . }}
- {name: ZK_TLS_CERT, value: /tls/tls.crt}
- {name: ZK_TLS_KEY, value: /tls/tls.key}
{{- end }}
{{- end }}

{{- /* The files for zk.clientEnv. With the key or the JAAS file of the members, a pod could join the ensemble. */ -}}
{{- define "zk.clientVolumes" -}}
{{- if ne .Values.tls.clients "none" }}
- {name: ca, secret: {secretName: {{ include "zk.tlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}
{{- if include "zk.needsClientCertificate" . }}
- {name: tls, secret: {secretName: {{ include "zk.tlsSecret" . }}-client}}
{{- end }}
{{- if eq .Values.sasl.clients "require" }}
- {name: sasl, secret: {secretName: {{ .Values.sasl.existingSecret }}-client}}
{{- end }}
{{- end }}

{{- define "zk.clientMounts" -}}
{{- range include "zk.clientVolumes" . | fromYamlArray }}
- {name: {{ .name }}, mountPath: /{{ .name }}}
{{- end }}
{{- end }}

{{- define "zk.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .size }}}}
{{- with .className }}
storageClassName: {{ . }}
{{- end }}
{{- end }}
