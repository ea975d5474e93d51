{{- define "flotilla.ownJob" -}}
- job_name: flotilla
  authorization: {credentials_file: /etc/flotilla/metrics/token}
  {{- if .Values.tls.https }}
  scheme: https
  tls_config: {ca_file: /etc/flotilla/tls/ca.crt, server_name: {{ include "flotilla.host" . }}}
  {{- end }}
  kubernetes_sd_configs:
    - role: pod
      namespaces: {names: [{{ quote .Release.Namespace }}]}
      selectors:
        - role: pod
          label: app.kubernetes.io/name=flotilla,app.kubernetes.io/instance={{ .Release.Name }},app.kubernetes.io/component=node
  relabel_configs:
    - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: http, action: keep}
    - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
    - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
    - {source_labels: [__meta_kubernetes_pod_name], target_label: instance}
{{- end -}}

{{/*
The jobs for the annotated pods or services. Takes (dict "job" NAME "role" ROLE "annotated" pod|service "rules" LIST "labels" LIST
"isExtended" BOOL).

A job decides for all its targets whose label wins if a series has one that the target has too. So there are up to three jobs. They divide
the targets among them, and all set the same label "job".
*/}}
{{- define "flotilla.annotatedJobs" -}}
{{- $annotation := printf "__meta_kubernetes_%s_annotation_prometheus_io" .annotated -}}
{{- $sources := dict "namespace" "namespace" "service" "service_name" "pod" "pod_name" "node" "pod_node_name" -}}
{{- range $kind := compact (list "plain" (ternary "honor-labels" "" .isExtended) "kube-state-metrics") }}
- job_name: {{ $.job }}{{ if ne $kind "plain" }}-{{ $kind }}{{ end }}
  {{- if eq $kind "honor-labels" }}
  honor_labels: true
  {{- end }}
  kubernetes_sd_configs: [{role: {{ $.role }}}]
  relabel_configs:
    - {source_labels: [{{ $annotation }}_scrape], regex: "true", action: keep}
    - {target_label: __tmp_kind, replacement: plain}
    {{- if $.isExtended }}
    - {source_labels: [{{ $annotation }}_honor_labels], regex: "true", target_label: __tmp_kind, replacement: honor-labels}
    {{- end }}
    - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name, __meta_kubernetes_pod_label_k8s_app, __meta_kubernetes_pod_label_app]
      regex: (.*;)?kube-state-metrics(;.*)?
      target_label: __tmp_kind
      replacement: kube-state-metrics
    - {source_labels: [{{ $annotation }}_honor_labels], regex: "false", target_label: __tmp_kind, replacement: plain}
    - {source_labels: [__tmp_kind], regex: {{ $kind }}, action: keep}
    {{- range $.rules }}
    - {{ toJson . }}
    {{- end }}
    - {source_labels: [{{ $annotation }}_scheme], regex: "(https?)", target_label: __scheme__}
    - {source_labels: [{{ $annotation }}_path], regex: (.+), target_label: __metrics_path__}
    {{- if $.isExtended }}
    - {regex: {{ $annotation }}_param_(.+), replacement: __param_$1, action: labelmap}
    {{- end }}
    - source_labels: [__address__, {{ $annotation }}_port]
      regex: '(\[.+\]|[^:]+)(?::\d+)?;(\d+)'
      replacement: $1:$2
      target_label: __address__
    - {target_label: job, replacement: {{ $.job }}}
    {{- range $.labels }}
    - {source_labels: [__meta_kubernetes_{{ get $sources . }}], target_label: {{ . }}}
    {{- end }}
  {{- if eq $kind "kube-state-metrics" }}
  {{- /* With honor_labels, a series without one of these would get the exporter's, and an unscheduled pod would count on its node. */}}
  metric_relabel_configs:
    {{- range $.labels }}
    - {source_labels: [exported_{{ . }}], target_label: {{ . }}}
    {{- end }}
    - {regex: exported_({{ join "|" $.labels }}), action: labeldrop}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "flotilla.podJobs" -}}
job: pods
role: pod
annotated: pod
isExtended: {{ .Values.collection.extendedAnnotations | default false }}
labels: [namespace, pod, node]
rules:
  - {source_labels: [__meta_kubernetes_pod_phase], regex: Running, action: keep}
  {{- if .Values.collection.extendedAnnotations }}
  # Discovery does not tell a native sidecar from an init container that has ended, so the name of the port decides.
  - source_labels: [__meta_kubernetes_pod_container_init, __meta_kubernetes_pod_container_port_name]
    regex: false;.*|true;.*metrics.*
    action: keep
  {{- else }}
  - {source_labels: [__meta_kubernetes_pod_container_init], regex: "true", action: drop}
  {{- end }}
{{- end -}}

{{- define "flotilla.serviceJobs" -}}
job: services
role: endpointslice
annotated: service
isExtended: {{ .Values.collection.extendedAnnotations | default false }}
labels: [namespace, service, pod, node]
rules:
  - {source_labels: [__meta_kubernetes_pod_phase], regex: Pending|Succeeded|Failed, action: drop}
  # Discovery also lists the ports of the pods that the service does not publish.
  - {source_labels: [__meta_kubernetes_endpointslice_port], regex: .+, action: keep}
{{- end -}}

{{/* The scrape configurations of the agent, the collector and the nodes. Takes (list $ COMPONENT). */}}
{{- define "flotilla.scrapeConfigs" -}}
{{- $ := first . -}}
{{- $component := last . -}}
{{- with $ -}}
{{ include "flotilla.ownJob" . }}
{{- include "flotilla.annotatedJobs" (include "flotilla.podJobs" . | fromYaml) }}
{{- if .Values.collection.kubelet.enabled }}
{{- range $job, $path := dict "kubelet" "/metrics" "cadvisor" "/metrics/cadvisor" }}
- job_name: {{ $job }}
  metrics_path: {{ $path }}
  {{- if eq $job "cadvisor" }}
  {{- /*
  By default, samples with timestamps get no stale markers, so a container that has ended would count in sums for five more minutes.
  The senders cannot track them: a Prometheus agent refuses a sample that cAdvisor repeats, and then marks its running container as stale.
  */}}
  {{ ternary "track_timestamps_staleness: true" "honor_timestamps: false" (eq $component "node") }}
  {{- end }}
  scheme: https
  authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
  tls_config:
    ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
    insecure_skip_verify: {{ $.Values.collection.kubelet.insecureSkipVerify }}
  kubernetes_sd_configs: [{role: node}]
  relabel_configs:
    - {source_labels: [__meta_kubernetes_node_name], target_label: node}
{{- end }}
{{- end }}
{{- with .Values.collection.extraScrapeConfigs }}
{{ toYaml . }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "flotilla.clusterLabel" -}}
{{ required "collection.cluster is required with the agent or the collector: set it to the name of this Kubernetes cluster" .Values.collection.cluster }}
{{- end -}}

{{- define "flotilla.region" -}}
{{ dig "aws" "region" "us-east-1" .Values.settings }}
{{- end -}}

{{/*
The objects of the agent or the collector.
Takes (dict "top" $ "component" NAME "config" TEXT "args" LIST "port" NUMBER "readyPath" PATH "strategy" TYPE).
*/}}
{{- define "flotilla.sender" -}}
{{- $top := .top -}}
{{- $values := get $top.Values .component -}}
{{- $suffix := printf "-%s" .component -}}
{{- $name := print (include "flotilla.fullname" $top) $suffix -}}
{{- $workspaces := printf "%s-workspaces" (include "flotilla.fullname" $top) -}}
{{- $account := dig "aws" "account_id" "000000000000" $top.Values.settings -}}
{{- $discovered := list "pods" "nodes" "services" -}}
{{- $rules := list (dict "apiGroups" (list "") "resources" $discovered "verbs" (list "get" "list" "watch")) -}}
{{- $rules = append $rules (dict "apiGroups" (list "discovery.k8s.io") "resources" (list "endpointslices") "verbs" (list "get" "list" "watch")) -}}
{{- if $top.Values.collection.kubelet.enabled -}}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "nodes/metrics") "verbs" (list "get")) -}}
{{- end -}}
{{ include "flotilla.serviceAccount" (list (include "flotilla.metadata" (list $top .component $suffix) | fromYaml) $values) }}
---
{{ include "flotilla.clusterRole" (dict "top" $top "component" .component "account" $name "rules" $rules) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "flotilla.metadata" (list $top .component $suffix) | nindent 2 }}
data:
  config.yml: |
    {{- .config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "flotilla.metadata" (list $top .component $suffix) | nindent 2 }}
spec:
  replicas: {{ $values.replicas | default 1 }}
  strategy: {type: {{ .strategy }}}
  selector:
    matchLabels:
      {{- include "flotilla.selector" (list $top .component) | nindent 6 }}
  template:
    metadata:
      {{- $annotations := dict "checksum/config" (sha256sum .config) }}
      {{- include "flotilla.podMetadata" (dict "top" $top "component" .component "values" $values "annotations" $annotations) | nindent 6 }}
    spec:
      {{- include "flotilla.podSpec" $top | nindent 6 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: {{ .component }}
          image: {{ quote $values.image }}
          {{- include "flotilla.restricted" $top | nindent 10 }}
          resources: {{ toJson $values.resources }}
          args: {{ toJson .args }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # The container starts once the setup Job has published the ID.
            - name: WORKSPACE_ID
              valueFrom:
                configMapKeyRef: {name: {{ $workspaces }}, key: {{ quote $values.workspace }}}
            # The AWS SDK exchanges the token for credentials at Flotilla's STS, and renews them.
            - {name: AWS_ENDPOINT_URL_STS, value: {{ include "flotilla.url" $top | quote }}}
            - {name: AWS_ROLE_ARN, value: "arn:aws:iam::{{ toJson $account | trimAll "\"" }}:role/{{ $name }}"}
            - {name: AWS_ROLE_SESSION_NAME, value: $(POD_NAME)}
            - {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /etc/flotilla/identity/token}
            - {name: AWS_REGION, value: {{ include "flotilla.region" $top | quote }}}
            - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
            {{- if $top.Values.tls.https }}
            - {name: AWS_CA_BUNDLE, value: /etc/flotilla/tls/ca.crt}
            {{- end }}
          ports:
            - {name: http, containerPort: {{ .port }}}
          readinessProbe:
            httpGet: {path: {{ .readyPath }}, port: http}
          volumeMounts:
            - {name: config, mountPath: /etc/flotilla/config, readOnly: true}
            - {name: identity, mountPath: /etc/flotilla/identity, readOnly: true}
            - {name: tls, mountPath: /etc/flotilla/tls, readOnly: true}
            - {name: metrics, mountPath: /etc/flotilla/metrics, readOnly: true}
            - {name: data, mountPath: /data}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: identity
          projected:
            sources:
              - serviceAccountToken: {audience: flotilla, path: token}
              - configMap:
                  name: {{ $workspaces }}
                  items: [{key: {{ quote $values.workspace }}, path: workspace}]
        {{- include "flotilla.caVolume" (dict "top" $top "optional" false) | nindent 8 }}
        - name: metrics
          secret: {secretName: {{ include "flotilla.metricsSecret" $top | quote }}}
        - {name: data, emptyDir: {}}
{{- end -}}
