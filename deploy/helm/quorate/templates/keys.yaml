{{- if not .Values.existingSecret }}
{{- $name := include "quorate.keysSecret" . }}
{{- $stored := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- /* New keys would lock the servers out of their own data. */}}
{{- if and (not $stored) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" (include "quorate.fullname" .))) }}
{{- fail (printf "the servers have data volumes, but the Secret %s with their keys is missing; restore it, set existingSecret, or delete the volumes to start a new cluster" $name) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" (list . "server") | nindent 4 }}
  annotations:
    # The data volumes outlive the release, and need these keys.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- range list "cluster.key" "secret.keys" "admin.token" }}
  {{ . }}: {{ get $stored . | default (randBytes 32 | sha256sum | b64enc) | quote }}
  {{- end }}
{{- end }}
