{{- $server := .Values.server }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" (list . "server") | nindent 4 }}
spec:
  serviceName: {{ include "quorate.fullname" . }}-peers
  replicas: {{ $server.replicas }}
  # No server is ready without a quorum, so they cannot start one after another.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "quorate.selector" (list . "server") | nindent 6 }}
  template:
    metadata:
      labels: {{- include "quorate.labels" (list . "server") | nindent 8 }}
      annotations:
        checksum/config: {{ include "quorate.config" . | sha256sum | quote }}
        {{- with $server.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "quorate.pod" (list . $server) | nindent 6 }}
      {{- if not $server.affinity }}
      {{- $selector := dict "matchLabels" (include "quorate.selector" (list . "server") | fromYaml) }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
      affinity:
        podAntiAffinity:
          {{- if eq $server.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
          {{- end }}
      {{- end }}
      containers:
        - name: server
          image: {{ include "quorate.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [server, --config, /etc/quorate/config/quorate.toml]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: QUORATE_ADVERTISE
              value: "$(POD_NAME).{{ include "quorate.peerDomain" . }}:8780"
            {{- with $server.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: quorate, containerPort: 8780}
          # Allows ten minutes to load a large state.
          startupProbe:
            httpGet: {path: /healthz, port: quorate, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          # Lenient, because a restart ends the pod's tasks.
          livenessProbe:
            httpGet: {path: /healthz, port: quorate, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: quorate, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml $server.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: config, mountPath: /etc/quorate/config, readOnly: true}
            - {name: keys, mountPath: /etc/quorate/keys, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- with $server.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "quorate.fullname" . }}
        - name: keys
          secret:
            secretName: {{ include "quorate.keysSecret" . | quote }}
            defaultMode: 288 # 0440
        - {name: tmp, emptyDir: {}}
        {{- with $server.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates: {{- include "quorate.dataClaim" $server.persistence | nindent 4 }}
