{{- /* `helm upgrade --reuse-values` lacks the values that an older chart did not have. */}}
{{- $auto := .Values.workers.autoscaling | default dict }}
{{- if $auto.enabled }}
{{- $name := printf "%s-ephemeral" (include "quorate.fullname" . | trunc 40 | trimSuffix "-") }}
{{- /* The flags and the query describe the same worker. */}}
{{- $kinds := $auto.kinds | default (empty .Values.jobs.namespaces | ternary (list "hooks") (list "hooks" "kubernetes")) }}
{{- $flags := list "--ephemeral" (printf "--idle-timeout=%s" $auto.idleTimeout) }}
{{- $query := list (printf "max=%d" (int $auto.max)) }}
{{- range $key, $value := dict "slots" (int $auto.slots) "cpu" $auto.cpu "memory" $auto.memory "kinds" (join "," $kinds) }}
{{- if $value }}
{{- $flags = append $flags (printf "--%s=%v" $key $value) }}
{{- $query = append $query (printf "%s=%s" $key (urlquery $value)) }}
{{- end }}
{{- end }}
{{- range $key, $value := .Values.workers.labels }}
{{- $query = append $query (printf "label=%s" (urlquery $key "=" $value)) }}
{{- end }}
{{- range $auto.namespaces }}
{{- $query = append $query (printf "namespaces=%s" (urlquery .)) }}
{{- end }}
# Jobs, because a smaller StatefulSet would remove pods whether or not they are busy.
apiVersion: keda.sh/v1alpha1
kind: ScaledJob
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" (list . "ephemeral-worker") | nindent 4 }}
spec:
  pollingInterval: 10
  maxReplicaCount: {{ int $auto.max }}
  successfulJobsHistoryLimit: 3
  failedJobsHistoryLimit: 3
  # By default, a change to this object deletes the running Jobs.
  rollout:
    strategy: gradual
  triggers:
    - type: metrics-api
      metadata:
        url: {{ printf "https://%s.%s.svc:%d/v1/demand?%s" (include "quorate.fullname" .) .Release.Namespace (int .Values.service.port) (join "&" $query) | quote }}
        valueLocation: workers
        targetValue: "1"
        authMode: bearer
      authenticationRef:
        name: {{ $name }}
  jobTargetRef:
    # The next poll replaces a failed worker, if it is still needed.
    backoffLimit: 0
    template: {{- include "quorate.workerPod" (prepend $flags .) | nindent 6 }}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" (list . "ephemeral-worker") | nindent 4 }}
spec:
  secretTargetRef:
    - parameter: token
      name: {{ $auto.tokenSecret | default (printf "%s-demand" (include "quorate.fullname" .)) | quote }}
      key: token
{{- end }}
