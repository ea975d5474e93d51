{{/* Not empty if the nodes scrape. */}}
{{- define "flotilla.scrapes" -}}
{{ if or (.Values.scrape).enabled (.Values.scrape).preset }}true{{ end }}
{{- end -}}

{{/* The kinds of a selection. */}}
{{- define "flotilla.kinds" -}}
{{ .kinds | default (list "ServiceMonitor" "PodMonitor" "Probe" "PrometheusRule") | toJson }}
{{- end -}}

{{- define "flotilla.operatorKinds" -}}
{{ list "ServiceMonitor" "PodMonitor" "Probe" "PrometheusRule" "ScrapeConfig" "AlertmanagerConfig" | toJson }}
{{- end -}}

{{/* The kinds of the Prometheus Operator that the cluster has and no selection reads. Listing their objects would need a permission. */}}
{{- define "flotilla.ignoredKinds" -}}
{{- $monitors := include "flotilla.monitors" . | fromJson -}}
{{- $read := list -}}
{{- if $monitors.enabled -}}
{{- range $monitors.selections }}{{ $read = concat $read (include "flotilla.kinds" . | fromJsonArray) }}{{ end -}}
{{- end -}}
{{- $ignored := list -}}
{{- range $kind := include "flotilla.operatorKinds" . | fromJsonArray -}}
{{- range list "v1" "v1alpha1" -}}
{{- if and ($.Capabilities.APIVersions.Has (printf "monitoring.coreos.com/%s/%s" . $kind)) (not (has $kind $read)) -}}
{{- $ignored = append $ignored $kind -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- uniq $ignored | join ", " -}}
{{- end -}}

{{/* scrape.monitors with the defaults of the preset, and the kind for dashboards. */}}
{{- define "flotilla.monitors" -}}
{{- $monitors := deepCopy .Values.scrape.monitors -}}
{{- if .Values.scrape.preset -}}
{{- $_ := set $monitors "enabled" true -}}
{{- /* The ports of the kubelet, the controller manager and the scheduler. */ -}}
{{- $recipients := list (dict "nodes" true "ports" (list 10250 10257 10259)) -}}
{{- $_ := set $monitors "tokenRecipients" ($monitors.tokenRecipients | default $recipients) -}}
{{- $kinds := include "flotilla.operatorKinds" . | fromJsonArray -}}
{{- range $monitors.selections }}{{ $_ := set . "kinds" (.kinds | default $kinds) }}{{ end -}}
{{- end -}}
{{- if $monitors.dashboards -}}
{{- range $monitors.selections }}{{ $_ := set . "kinds" (append (include "flotilla.kinds" . | fromJsonArray) "ConfigMap" | uniq) }}{{ end -}}
{{- end -}}
{{- toJson $monitors -}}
{{- end -}}

{{/* The ID of a workspace, which must be known before the workspace exists. Generated IDs begin with ws-. Takes (list $ NAME). */}}
{{- define "flotilla.workspaceId" -}}
{{- $workspaces := (first .).Values.workspaces -}}
{{- $name := last . -}}
{{- if or (eq $name "default") (and (hasPrefix "ws-" $name) (not (hasKey $workspaces $name))) -}}
{{ $name }}
{{- else if hasKey $workspaces $name -}}
{{ required (printf "scraping into the workspace %s needs workspaces.%s.id; if it already exists with a generated ID, name it by that ID" $name $name) (get $workspaces $name | default dict).id }}
{{- else -}}
{{ fail (printf "scrape uses the workspace %s, which is not listed under workspaces" $name) }}
{{- end -}}
{{- end -}}

{{/* The settings of the nodes. They name the same files whatever those contain, so that a change of the files restarts no pod. */}}
{{- define "flotilla.scrapeSettings" -}}
config_file: /etc/flotilla/scrape/prometheus.yml
sources_file: /etc/flotilla/scrape/sources.yml
workspace: {{ include "flotilla.workspaceId" (list . .Values.scrape.workspace) | quote }}
add_external_labels: {{ not (empty .Values.collection.cluster) }}
{{- end -}}

{{- define "flotilla.defaultScrapeFile" -}}
global:
  scrape_interval: {{ .Values.collection.interval }}
  {{- if .Values.scrape.preset }}
  evaluation_interval: 30s
  {{- end }}
  {{- with .Values.collection.cluster }}
  external_labels: {cluster: {{ quote . }}}
  {{- end }}
scrape_config_files: [kubernetes.yml]
rule_files: ["*.rules.yml"]
{{- end -}}

{{/* The jobs of the agent, the API server and annotated services. With the preset, monitors scrape Kubernetes in their place. */}}
{{- define "flotilla.kubernetesJobs" -}}
scrape_configs:
{{- if .Values.scrape.preset }}
  {{- include "flotilla.ownJob" . | nindent 2 }}
  {{- with .Values.collection.extraScrapeConfigs }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- else }}
  - job_name: apiserver
    scheme: https
    authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
    tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, server_name: kubernetes.default.svc}
    kubernetes_sd_configs: [{role: endpointslice, namespaces: {names: [default]}}]
    relabel_configs:
      - {source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpointslice_port_name], regex: kubernetes;https, action: keep}
  {{- include "flotilla.annotatedJobs" (include "flotilla.serviceJobs" . | fromYaml) | trim | nindent 2 }}
  {{- include "flotilla.scrapeConfigs" (list . "node") | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "flotilla.sourcesFile" -}}
{{- $sources := list -}}
{{- with include "flotilla.monitors" . | fromJson -}}
{{- if .enabled -}}
{{- $selections := list -}}
{{- range .selections -}}
{{- $selection := dict "workspace" (include "flotilla.workspaceId" (list $ (.workspace | default $.Values.scrape.workspace))) -}}
{{- range $key, $value := dict "namespaces" .namespaces "namespace_selector" .namespaceSelector "selector" .selector "kinds" .kinds -}}
{{- if $value }}{{ $_ := set $selection $key $value }}{{ end -}}
{{- end -}}
{{- if $.Values.scrape.preset -}}
{{- $_ := set $selection "discover_kubelets" true -}}
{{- with $.Values.collection.cluster }}{{ $_ := set $selection "external_labels" (dict "cluster" .) }}{{ end -}}
{{- end -}}
{{- $selections = append $selections $selection -}}
{{- end -}}
{{- $cluster := dict "monitors" $selections "token_recipients" .tokenRecipients -}}
{{- $_ := set $cluster "scrape_token_file" "/etc/flotilla/scrape-token/token" -}}
{{- $_ := set $cluster "ca_file" "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt" -}}
{{- if $.Values.scrape.preset -}}
{{- $_ := merge $cluster (dict "api_server_name" "kubernetes.default.svc" "omit_token_over_http" true) -}}
{{- end -}}
{{- $source := dict "name" "kubernetes" "networks" .networks "kubernetes" $cluster -}}
{{- with .ports }}{{ $_ := set $source "ports" . }}{{ end -}}
{{- $sources = list $source -}}
{{- end -}}
{{- end -}}
{{- dict "sources" (concat $sources .Values.scrape.extraSources) | toYaml -}}
{{- end -}}

{{/* A file that the values give as text or as a mapping. */}}
{{- define "flotilla.fileText" -}}
{{ if kindIs "string" . }}{{ . }}{{ else }}{{ toYaml . }}{{ end }}
{{- end -}}
