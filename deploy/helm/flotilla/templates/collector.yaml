{{- define "flotilla.collectorConfig" -}}
extensions:
  health_check: {endpoint: ":13133"}
  sigv4auth: {region: {{ include "flotilla.region" . | quote }}, service: aps}
receivers:
  prometheus:
    config:
      global: {scrape_interval: {{ .Values.collection.interval }}}
      scrape_configs:
        {{- /* The collector reads $ as the start of a variable. */}}
        {{- include "flotilla.scrapeConfigs" (list . "collector") | replace "$" "$$" | nindent 8 }}
processors:
  memory_limiter: {check_interval: 1s, limit_percentage: 80, spike_limit_percentage: 20}
  attributes:
    actions:
      - {key: cluster, value: {{ include "flotilla.clusterLabel" . | quote }}, action: insert}
  batch: {send_batch_max_size: 8192}
exporters:
  otlphttp:
    endpoint: {{ include "flotilla.url" . }}/workspaces/${env:WORKSPACE_ID}/api/v1/otlp
    auth: {authenticator: sigv4auth}
    {{- /* After an outage, rules need the backlog whole and in order. memory_limiter bounds the queue. */}}
    sending_queue: {num_consumers: 1, queue_size: 100000}
    retry_on_failure: {max_elapsed_time: 0}
    {{- if .Values.tls.https }}
    tls: {ca_file: /etc/flotilla/tls/ca.crt}
    {{- end }}
service:
  extensions: [health_check, sigv4auth]
  pipelines:
    metrics: {receivers: [prometheus], processors: [memory_limiter, attributes, batch], exporters: [otlphttp]}
{{- end -}}

{{- if .Values.collector.enabled -}}
{{- if and .Values.agent.enabled (eq .Values.agent.workspace .Values.collector.workspace) -}}
{{- fail "the agent and the collector scrape the same targets: enable only one, or give them different workspaces" -}}
{{- end -}}
{{- $args := list "--config=/etc/flotilla/config/config.yml" -}}
{{- $config := include "flotilla.collectorConfig" . -}}
{{ include "flotilla.sender" (dict "top" . "component" "collector" "config" $config "args" $args "port" 13133 "readyPath" "/" "strategy" "Recreate") }}
{{- end }}
