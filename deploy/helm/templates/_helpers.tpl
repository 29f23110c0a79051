{{- /* All charts of a release share the names of templates, so these begin with zk-server. */ -}}

{{- /*
The name of the objects, by the rule of most charts. .Chart.Name is the alias, if there is one.
A StatefulSet or a CronJob fails with more than 52 characters, and the longest suffix has 9.
*/ -}}
{{- define "zk-server.fullname" -}}
{{- $part := .Values.nameOverride | default (eq .Chart.Name "zk-server" | ternary "zookeeper" .Chart.Name) }}
{{- $name := contains $part .Release.Name | ternary .Release.Name (print .Release.Name "-" $part) }}
{{- $name = $name | lower | replace "." "-" | replace "_" "-" }}
{{- if gt (len $name) 43 }}
{{- $name = print (trunc 34 $name | trimSuffix "-") "-" (sha256sum $name | trunc 8) }}
{{- end }}
{{- .Values.fullnameOverride | default $name }}
{{- end }}

{{- /* Selects all objects of one ensemble. A release can have several, and Argo CD may rewrite the label instance. */ -}}
{{- define "zk-server.ensembleLabel" -}}
zk-server/ensemble: {{ include "zk-server.fullname" . | quote }}
{{- end }}

{{- /* Takes root, and optionally labels. */ -}}
{{- define "zk-server.labels" -}}
{{- $own := include "zk-server.ensembleLabel" .root | fromYaml }}
{{- $common := dict "app.kubernetes.io/name" "zk-server" "app.kubernetes.io/instance" .root.Release.Name }}
{{- merge $own (.labels | default dict) (.root.Values.commonLabels | default dict) $common | toYaml }}
{{- end }}

{{- /* Takes root, and optionally name, labels and annotations. */ -}}
{{- define "zk-server.metadata" -}}
{{- with .name -}}
name: {{ . }}
{{ end -}}
labels: {{- include "zk-server.labels" . | nindent 2 }}
{{- with merge (dict) (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* Selects the servers. The label app alone is too common. */ -}}
{{- define "zk-server.selector" -}}
app.kubernetes.io/name: zk-server, app: {{ include "zk-server.fullname" . | quote }}
{{- end }}

{{- define "zk-server.hasTls" -}}
{{ if or (ne .Values.tls.clients "none") (ne .Values.tls.servers "none") }}true{{ end }}
{{- end }}

{{- define "zk-server.hasSasl" -}}
{{ if or (ne .Values.sasl.clients "none") (ne .Values.sasl.servers "none") }}true{{ end }}
{{- end }}

{{- define "zk-server.hasLogVolume" -}}
{{ if or .Values.storage.logSize .Values.storage.existingLogClaim }}true{{ end }}
{{- end }}

{{- define "zk-server.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "zk-server.fullname" .) "-tls") }}
{{- end }}

{{- define "zk-server.needsClientCertificate" -}}
{{ if and (ne .Values.tls.clients "none") (eq .Values.tls.clientAuth "need") }}true{{ end }}
{{- end }}

{{- define "zk-server.clientPort" -}}
{{ eq .Values.tls.clients "none" | ternary 2181 2281 }}
{{- end }}

{{- /* The names of the voters. A client that knows them all can avoid a server that hangs. */ -}}
{{- define "zk-server.connectString" -}}
{{- $name := include "zk-server.fullname" . -}}
{{- $domain := printf "%s-headless.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain -}}
{{- range $index := until (int .Values.replicas) -}}
{{ if $index }},{{ end }}{{ $name }}-{{ $index }}.{{ $domain }}:{{ include "zk-server.clientPort" $ }}
{{- end }}
{{- end }}

{{- define "zk-server.serviceAddress" -}}
{{- $port := eq .Values.tls.clients "none" | ternary .Values.service.ports.client .Values.service.ports.tls -}}
{{ include "zk-server.fullname" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ $port }}
{{- end }}

{{- /* The ports on which other pods reach a server. A mesh blocks or misreads a port that is not declared. */ -}}
{{- define "zk-server.ports" -}}
{{- if ne .Values.tls.clients "require" }}
- {name: client, port: 2181, appProtocol: tcp, container: zookeeper, serviceKey: client}
{{- end }}
{{- if ne .Values.tls.clients "none" }}
- {name: secure-client, port: 2281, appProtocol: tcp, container: zookeeper, serviceKey: tls}
{{- end }}
- {name: quorum, port: 2888, appProtocol: tcp, container: zookeeper}
- {name: reports, port: 2889, appProtocol: tcp, container: membership}
- {name: election, port: 3888, appProtocol: tcp, container: zookeeper}
- {name: admin, port: 8080, appProtocol: {{ include "zk-server.hasTls" . | empty | ternary "http" "tcp" }}, container: zookeeper}
{{- if .Values.metrics.enabled }}
- {name: metrics, port: 7000, appProtocol: http, container: zookeeper}
{{- end }}
{{- end }}

{{- /* The fields that all pods share. */ -}}
{{- define "zk-server.pod" -}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- $secrets := list }}
{{- range concat ((.Values.global).imagePullSecrets | default list) (.Values.image.pullSecrets | default list) }}
{{- $secrets = append $secrets (kindIs "map" . | ternary . (dict "name" .)) }}
{{- end }}
{{- with $secrets }}
imagePullSecrets: {{ uniq . | toJson }}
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
{{- define "zk-server.container" -}}
image: {{ with (.Values.global).imageRegistry | default .Values.image.registry }}{{ . }}/{{ end }}{{ .Values.image.repository }}{{ with .Values.image.tag }}:{{ . }}{{ end }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* The variables with which zk authenticates. */ -}}
{{- define "zk-server.loginEnv" -}}
{{- with .Values.superUser.existingSecret }}
- name: SUPER_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ . }}, key: password}}
{{- end }}
{{- if eq .Values.sasl.clients "require" }}
- {name: CLIENT_JVMFLAGS, value: -Djava.security.auth.login.config=/sasl/jaas.conf}
{{- end }}
{{- end }}

{{- /* The variables with which zk connects from another pod. */ -}}
{{- define "zk-server.clientEnv" -}}
{{- include "zk-server.loginEnv" . }}
{{- if ne .Values.tls.clients "none" }}
- {name: ZK_TLS_CA, value: /ca/ca.crt}
{{- end }}
{{- if include "zk-server.needsClientCertificate" . }}
- {name: ZK_TLS_CERT, value: /tls/tls.crt}
- {name: ZK_TLS_KEY, value: /tls/tls.key}
{{- end }}
{{- end }}

{{- /* The files for zk-server.clientEnv. With the key or the JAAS file of the members, a pod could join the ensemble. */ -}}
{{- define "zk-server.clientVolumes" -}}
{{- if ne .Values.tls.clients "none" }}
- {name: ca, secret: {secretName: {{ include "zk-server.tlsSecret" . }}, items: [{key: ca.crt, path: ca.crt}]}}
{{- end }}
{{- if include "zk-server.needsClientCertificate" . }}
- {name: tls, secret: {secretName: {{ include "zk-server.tlsSecret" . }}-client}}
{{- end }}
{{- if eq .Values.sasl.clients "require" }}
- {name: sasl, secret: {secretName: {{ .Values.sasl.existingSecret }}-client}}
{{- end }}
{{- end }}

{{- define "zk-server.clientMounts" -}}
{{- range include "zk-server.clientVolumes" . | fromYamlArray }}
- {name: {{ .name }}, mountPath: /{{ .name }}}
{{- end }}
{{- end }}

{{- /* Takes root, size and className. As in other charts, the class "-" turns dynamic provisioning off. */ -}}
{{- define "zk-server.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .size }}}}
{{- with coalesce (.root.Values.global).storageClass .className (.root.Values.global).defaultStorageClass }}
storageClassName: {{ eq . "-" | ternary "" . | quote }}
{{- end }}
{{- end }}
