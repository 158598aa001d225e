{{/* A worker's pod template. Takes the root context and, for an ephemeral worker, its flags. */}}
{{- define "quorate.workerPod" -}}
{{- $ephemeral := rest . -}}
{{- $component := empty $ephemeral | ternary "worker" "ephemeral-worker" -}}
{{- with first . -}}
{{- $workers := .Values.workers -}}
metadata:
  labels: {{- include "quorate.labels" (list . $component) | nindent 4 }}
  {{- with $workers.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "quorate.pod" (list . $workers) | nindent 2 }}
  {{- if $ephemeral }}
  restartPolicy: Never
  {{- end }}
  containers:
    - name: worker
      image: {{ $workers.image | default (include "quorate.image" .) | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        - worker
        - --server={{ include "quorate.peers" . }}
        - --data=/var/lib/quorate/worker
        - --credential=/etc/quorate/keys/credential
        - --hide=/etc/quorate/keys
        {{- with include "quorate.hiddenToken" . }}
        - --hide={{ . }}
        {{- end }}
        {{- range .Values.jobs.namespaces }}
        - --kubernetes-namespace={{ . }}
        {{- end }}
        - --drain-timeout={{ int $workers.drainSeconds }}s
        {{- range $key, $value := $workers.labels }}
        - {{ printf "--label=%s=%s" $key $value | quote }}
        {{- end }}
        {{- range $ephemeral }}
        - {{ quote . }}
        {{- end }}
        {{- range $workers.extraArgs }}
        - {{ quote . }}
        {{- end }}
      {{- with $workers.extraEnv }}
      env: {{- toYaml . | nindent 8 }}
      {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      securityContext: {{- toYaml .Values.securityContext | nindent 8 }}
      resources: {{- toYaml $workers.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/quorate}
        - {name: keys, mountPath: /etc/quorate/keys, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        {{- with $workers.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: keys
      secret:
        secretName: {{ include "quorate.credentialSecret" . | quote }}
        defaultMode: 288 # 0440
    - {name: tmp, emptyDir: {}}
    {{- if or $ephemeral (not $workers.persistence.enabled) }}
    - {name: data, emptyDir: {}}
    {{- end }}
    {{- with $workers.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
