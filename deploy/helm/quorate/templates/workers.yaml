{{- $workers := .Values.workers }}
{{- if $workers.replicas }}
# A StatefulSet, so that a replaced pod keeps its worker name.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quorate.fullname" . }}-worker
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" (list . "worker") | nindent 4 }}
spec:
  # No such service exists, because nothing connects to a worker.
  serviceName: {{ include "quorate.fullname" . }}-worker
  replicas: {{ $workers.replicas }}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "quorate.selector" (list . "worker") | nindent 6 }}
  template: {{- include "quorate.workerPod" (list .) | nindent 4 }}
  {{- if $workers.persistence.enabled }}
  volumeClaimTemplates: {{- include "quorate.dataClaim" $workers.persistence | nindent 4 }}
  {{- end }}
{{- end }}
