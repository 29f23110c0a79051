{{- $name := include "zk-server.fullname" . -}}
{{- $service := .Values.service -}}
{{- $ports := include "zk-server.ports" . | fromYamlArray -}}
# One address for all servers that are ready.
apiVersion: v1
kind: Service
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: { {{- include "zk-server.selector" . }}}
  ports:
    {{- range $ports }}{{ if .serviceKey }}
    - name: {{ .name }}
      port: {{ get $service.ports .serviceKey }}
      targetPort: {{ .port }}
      appProtocol: {{ .appProtocol }}
      {{- with get ($service.nodePorts | default dict) .serviceKey }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}{{ end }}
---
# The names of the servers. Servers must find each other before they are ready.
apiVersion: v1
kind: Service
{{- $labels := dict "app.kubernetes.io/component" "servers" }}
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" (print $name "-headless") "labels" $labels "annotations" $service.headless.annotations) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{- include "zk-server.selector" . }}}
  ports:
    {{- range $ports }}
    - {name: {{ .name }}, port: {{ .port }}, appProtocol: {{ .appProtocol }}}
    {{- end }}
