{{- $name := include "zk-server.fullname" . -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name) | nindent 2 }}
---
# The pods read how many replicas there should be, and whether further voters have left a PVC.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name) | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ $name }}, {{ $name }}-observer]
    verbs: [get]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- range untilStep 1 9 1 }}
      - data-{{ $name }}-{{ . }}
      {{- end }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "zk-server.metadata" (dict "root" $ "name" $name) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}}
