{{- $name := include "zk-server.fullname" . -}}
{{- if and (include "zk-server.hasTls" .) (not .Values.tls.existingSecret) -}}
{{- $domain := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name) | nindent 2 }}
spec:
  secretName: {{ include "zk-server.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ $name }}
  # The wildcard also names the servers that join later.
  dnsNames:
    - "*.{{ $name }}-headless.{{ $domain }}"
    - {{ $name }}.{{ $domain }}
    - {{ $name }}.{{ .Release.Namespace }}.svc
    - {{ $name }}.{{ .Release.Namespace }}
    - {{ $name }}
  usages: [digital signature, key encipherment, server auth, client auth]
{{- if include "zk-server.needsClientCertificate" . }}
---
# For the backup job and the test. This certificate names no host, so it cannot join the ensemble.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" (print $name "-client")) | nindent 2 }}
spec:
  secretName: {{ include "zk-server.tlsSecret" . }}-client
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ $name }}-client
  usages: [digital signature, key encipherment, client auth]
{{- end }}
{{- end }}
