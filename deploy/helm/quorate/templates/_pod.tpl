{{/* The pod settings that servers and workers share. Takes the root context and their values. */}}
{{- define "quorate.pod" -}}
{{- $root := first . -}}
{{- $own := last . -}}
# After the drain, the pod stops the remaining tasks, reports them and hands over leadership.
terminationGracePeriodSeconds: {{ add $own.drainSeconds 30 }}
# A service named quorate would otherwise add QUORATE_* variables.
enableServiceLinks: false
automountServiceAccountToken: {{ $root.Values.serviceAccount.mountToken }}
securityContext: {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
{{- with $root.Values.serviceAccount.name }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $key, $value := pick $own "affinity" "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{- toYaml $value | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The claim template of the data volume. Takes the persistence values. */}}
{{- define "quorate.dataClaim" -}}
- metadata:
    name: data
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .storageClass }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests:
        storage: {{ quote .size }}
{{- end }}
