{{- define "zk-server.config" -}}
{{- $tls := .Values.tls }}
{{- $sasl := .Values.sasl -}}
dataDir=/data
{{- if include "zk-server.hasLogVolume" . }}
dataLogDir=/datalog
{{- end }}
clientPort=2181
admin.serverAddress=0.0.0.0
standaloneEnabled=false
reconfigEnabled=true
db.autocreate=false
quorumListenOnAllIPs=true
{{- if .Values.metrics.enabled }}
metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
metricsProvider.httpPort=7000
{{- end }}

{{- if include "zk-server.hasTls" . }}
admin.portUnification=true
{{- range eq $tls.clients "none" | ternary (list "ssl.quorum") (list "ssl.quorum" "ssl") }}
{{ . }}.keyStore.location=/tls/tls.crt
{{ . }}.keyStore.keyPath=/tls/tls.key
{{ . }}.trustStore.location=/tls/ca.crt
{{- end }}
portUnification={{ has $tls.servers (list "accept" "use") }}
sslQuorum={{ has $tls.servers (list "use" "require") }}
{{- end }}
{{- if ne $tls.clients "none" }}
secureClientPort=2281
ssl.clientAuth={{ $tls.clientAuth }}
{{- end }}
{{- if eq $tls.clients "require" }}
clientPortAddress=127.0.0.1
{{- end }}

{{- if ne $sasl.servers "none" }}
quorum.auth.enableSasl=true
quorum.auth.learnerRequireSasl={{ ne $sasl.servers "accept" }}
quorum.auth.serverRequireSasl={{ eq $sasl.servers "require" }}
{{- end }}
{{- if ne $sasl.clients "none" }}
authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
sessionRequireClientSASLAuth={{ eq $sasl.clients "require" }}
{{- end }}

{{- range $key, $value := .Values.config }}
{{- /* YAML reads yes and no as booleans, and these keys know only those two words. */}}
{{- if and (kindIs "bool" $value) (has $key (list "forceSync" "leaderServes" "skipACL")) }}
{{- $value = ternary "yes" "no" $value }}
{{- end }}
{{- /* As text, a large number would get an exponent. */}}
{{ $key }}={{ kindIs "string" $value | ternary $value (toJson $value) }}
{{- end }}
{{- end }}
