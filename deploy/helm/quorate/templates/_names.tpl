{{/* At most 40 characters, so that suffixes and the StatefulSet's revision hash fit in a label. */}}
{{- define "quorate.fullname" -}}
{{- $name := ternary .Release.Name (printf "%s-quorate" .Release.Name) (contains "quorate" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{- define "quorate.keysSecret" -}}
{{- .Values.existingSecret | default (printf "%s-keys" (include "quorate.fullname" .)) -}}
{{- end }}

{{- define "quorate.credentialSecret" -}}
{{- .Values.workers.credentialSecret | default (printf "%s-worker" (include "quorate.fullname" .)) -}}
{{- end }}

{{- define "quorate.image" -}}
{{- $repository := required "set image.repository to the image that you built with deploy/Dockerfile" .Values.image.repository -}}
{{- printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- end }}

{{/* The DNS domain of the server pods. */}}
{{- define "quorate.peerDomain" -}}
{{- printf "%s-peers.%s.svc.%s" (include "quorate.fullname" .) .Release.Namespace .Values.clusterDomain -}}
{{- end }}

{{/* The addresses of all servers, separated by commas. */}}
{{- define "quorate.peers" -}}
{{- $peers := list -}}
{{- range until (int .Values.server.replicas) -}}
{{- $peers = append $peers (printf "%s-%d.%s:8780" (include "quorate.fullname" $) . (include "quorate.peerDomain" $)) -}}
{{- end -}}
{{- join "," $peers -}}
{{- end }}

{{/* Takes a list: the root context and the component. */}}
{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes the same list as quorate.selector. */}}
{{- define "quorate.labels" -}}
{{- $root := first . -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" }}
{{- end }}
