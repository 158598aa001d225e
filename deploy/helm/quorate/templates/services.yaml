# Gives each server a stable name. The servers must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" (list . "server") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" (list . "server") | nindent 4 }}
  ports:
    # Not declared as HTTPS, because servers and workers speak their own protocol over TLS.
    - {name: tcp-quorate, port: 8780, targetPort: quorate}
---
# Sends clients to the servers that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" (list . "server") | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quorate.selector" (list . "server") | nindent 4 }}
  ports:
    - {name: https, appProtocol: https, port: {{ .Values.service.port }}, targetPort: quorate}
