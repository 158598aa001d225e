apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" (list . "server") | nindent 4 }}
data:
  quorate.toml: | {{- include "quorate.config" . | trim | nindent 4 }}
