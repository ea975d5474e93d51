{{- with .Values.monitoring.dashboards }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "flotilla.metadata" (list $ "monitoring" "-dashboards") | nindent 2 }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  {{- range $path, $_ := $.Files.Glob "files/dashboards/*.json" }}
  flotilla-{{ base $path }}: {{ $.Files.Get $path | toJson }}
  {{- end }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "flotilla.metadata" (list $ "monitoring" "") | nindent 2 }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels:
      {{- include "flotilla.selector" (list $ "node") | nindent 6 }}
  endpoints:
    - port: http
      scheme: {{ include "flotilla.scheme" $ }}
      authorization:
        credentials: {name: {{ include "flotilla.metricsSecret" $ | quote }}, key: token}
      {{- if $.Values.tls.https }}
      tlsConfig:
        serverName: {{ include "flotilla.host" $ }}
        ca:
          secret: {name: {{ include "flotilla.tlsSecret" $ | quote }}, key: ca.crt}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "flotilla.metadata" (list $ "monitoring" "") | nindent 2 }}
    {{- with .labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $.Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- end }}
