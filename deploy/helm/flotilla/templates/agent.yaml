{{- define "flotilla.agentConfig" -}}
global:
  scrape_interval: {{ .Values.collection.interval }}
  external_labels:
    cluster: {{ include "flotilla.clusterLabel" . | quote }}
    {{- if gt (int .Values.agent.replicas) 1 }}
    __replica__: ${POD_NAME}
    {{- end }}
remote_write:
  - url: {{ include "flotilla.url" . }}/api/v1/write
    # Workspace: {{ .Values.agent.workspace }}
    http_headers:
      X-Scope-OrgID: {files: [/etc/flotilla/identity/workspace]}
    sigv4: {region: {{ include "flotilla.region" . | quote }}}
    {{- if .Values.tls.https }}
    tls_config: {ca_file: /etc/flotilla/tls/ca.crt}
    {{- end }}
    queue_config: {retry_on_http_429: true}
scrape_configs:
  {{- include "flotilla.scrapeConfigs" (list . "agent") | nindent 2 }}
{{- end -}}

{{- if .Values.agent.enabled -}}
{{- $args := list "--agent" "--config.file=/etc/flotilla/config/config.yml" "--storage.agent.path=/data" -}}
{{- /* Without __replica__, an old and a new pod must not write at the same time. */ -}}
{{- $strategy := ternary "RollingUpdate" "Recreate" (gt (int .Values.agent.replicas) 1) -}}
{{- $config := include "flotilla.agentConfig" . -}}
{{ include "flotilla.sender" (dict "top" . "component" "agent" "config" $config "args" $args "port" 9090 "readyPath" "/-/ready" "strategy" $strategy) }}
{{- end }}
