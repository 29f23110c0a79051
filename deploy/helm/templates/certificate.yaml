{{- if and (include "zk.hasTls" .) (not .Values.tls.existingSecret) -}}
{{- $domain := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "zk.labels" . | nindent 4 }}
spec:
  secretName: {{ include "zk.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ .Release.Name }}
  # The wildcard also names the servers that join later.
  dnsNames:
    - "*.{{ .Release.Name }}-servers.{{ $domain }}"
    - {{ .Release.Name }}.{{ $domain }}
    - {{ .Release.Name }}.{{ .Release.Namespace }}.svc
    - {{ .Release.Name }}.{{ .Release.Namespace }}
    - {{ .Release.Name }}
  usages: [digital signature, key encipherment, server auth, client auth]
{{- if include "zk.needsClientCertificate" . }}
---
# For the backup job and the test. This certificate names no host, so it cannot join the ensemble.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .Release.Name }}-client
  labels: {{- include "zk.labels" . | nindent 4 }}
spec:
  secretName: {{ include "zk.tlsSecret" . }}-client
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ .Release.Name }}-client
  usages: [digital signature, key encipherment, client auth]
{{- end }}
{{- end }}
