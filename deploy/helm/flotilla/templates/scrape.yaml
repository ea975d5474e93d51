{{- if and ((.Values.scrape).monitors).dashboards (not (and (include "flotilla.scrapes" .) (include "flotilla.monitors" . | fromJson).enabled)) }}
{{- fail "scrape.monitors.dashboards has no effect without scrape.enabled and scrape.monitors.enabled, or a preset" }}
{{- end }}
{{- if include "flotilla.scrapes" . }}
{{- $name := include "flotilla.fullname" . }}
{{- $scrape := .Values.scrape }}
{{- $monitors := include "flotilla.monitors" . | fromJson }}
{{- range $component := list "agent" "collector" }}
{{- $sender := get $.Values $component }}
{{- if and $sender.enabled (eq $sender.workspace $scrape.workspace) }}
{{- fail (printf "scrape and %s would both scrape into the workspace %s: enable only one, or give them different workspaces" $component $scrape.workspace) }}
{{- end }}
{{- end }}

{{- $config := include "flotilla.fileText" ($scrape.config | default (include "flotilla.defaultScrapeFile" .)) }}
{{- if and $scrape.ruleFiles (not (contains "rule_files" $config)) }}
{{- fail "scrape.ruleFiles has no effect unless scrape.config has rule_files: [\"*.rules.yml\"]" }}
{{- end }}
{{- $files := dict "sources.yml" (include "flotilla.sourcesFile" .) }}
{{- /* The pod's own token may be able to read Secrets, so targets get the scrape token in its place. */}}
{{- range $file, $text := dict "prometheus.yml" $config "kubernetes.yml" (include "flotilla.kubernetesJobs" .) }}
{{- $_ := set $files $file (regexReplaceAll "(/var)?/run/secrets/kubernetes\\.io/serviceaccount/token" $text "/etc/flotilla/scrape-token/token") }}
{{- end }}
{{- range $file, $content := $scrape.ruleFiles }}
{{- $_ := set $files (printf "%s.rules.yml" $file) (include "flotilla.fileText" $content) }}
{{- end }}
{{- range $file, $content := $scrape.files }}
{{- if hasKey $files $file }}{{ fail (printf "scrape.files cannot replace %s, which the chart writes" $file) }}{{ end }}
{{- $_ := set $files $file (include "flotilla.fileText" $content) }}
{{- end }}
# Scrape configurations contain passwords.
{{- /* Pods of version 0.5.0 cannot use these files. They mount a Secret of another name, and keep its files until they are replaced. */}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "flotilla.metadata" (list . "scrape" "-scrape-files") | nindent 2 }}
data:
  {{- range $file, $text := $files }}
  {{ quote $file }}: {{ b64enc $text | quote }}
  {{- end }}
---
# The account whose token is sent to targets.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "flotilla.metadata" (list . "scrape" "-scrape") | nindent 2 }}
automountServiceAccountToken: false
---
# A pod can project only the token of its own account, so Kubernetes writes this one into a Secret.
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  {{- include "flotilla.metadata" (list . "scrape" "-scrape-token") | nindent 2 }}
  annotations: {kubernetes.io/service-account.name: {{ $name }}-scrape}
---
{{- $metrics := list (dict "nonResourceURLs" (list "/metrics" "/metrics/slis") "verbs" (list "get")) }}
{{- $metrics = append $metrics (dict "apiGroups" (list "") "resources" (list "nodes/metrics") "verbs" (list "get")) }}
{{ include "flotilla.clusterRole" (dict "top" . "component" "scrape" "account" (printf "%s-scrape" $name) "rules" $metrics) }}
---
{{- $watched := dict "" (list "nodes" "pods" "services" "endpoints" "namespaces") }}
{{- $_ := set $watched "discovery.k8s.io" (list "endpointslices") }}
{{- $_ := set $watched "networking.k8s.io" (list "ingresses") }}
{{- if $monitors.enabled }}
{{- $plurals := list }}
{{- range $monitors.selections }}
{{- range without (include "flotilla.kinds" . | fromJsonArray) "ConfigMap" }}
{{- $plurals = append $plurals (printf "%ss" (lower .)) }}
{{- end }}
{{- end }}
{{- if $plurals }}{{ $_ := set $watched "monitoring.coreos.com" (uniq $plurals) }}{{ end }}
{{- end }}
{{- $rules := list }}
{{- range $group, $resources := $watched }}
{{- $rules = append $rules (dict "apiGroups" (list $group) "resources" $resources "verbs" (list "get" "list" "watch")) }}
{{- end }}
{{- /* Secrets can be read only by name. Each rule holds only in the listed namespaces, if every selection that needs it lists some. */}}
{{- $credentials := dict "namespaces" list "rule" (dict "apiGroups" (list "") "resources" (list "secrets" "configmaps") "verbs" (list "get")) }}
{{- $dashboards := dict "namespaces" list "rule" (dict "apiGroups" (list "") "resources" (list "configmaps") "verbs" (list "list" "watch")) }}
{{- if $monitors.enabled }}
{{- range $monitors.selections }}
{{- $kinds := include "flotilla.kinds" . | fromJsonArray }}
{{- $namespaces := .namespaces | default (list "*") }}
{{- if and $monitors.readSecrets (without $kinds "ConfigMap") }}
{{- $_ := set $credentials "namespaces" (concat $credentials.namespaces $namespaces) }}
{{- end }}
{{- if has "ConfigMap" $kinds }}
{{- $_ := set $dashboards "namespaces" (concat $dashboards.namespaces $namespaces) }}
{{- end }}
{{- end }}
{{- end }}
{{- $roles := dict }}
{{- range $grant := list $credentials $dashboards }}
{{- if has "*" $grant.namespaces }}
{{- $rules = append $rules $grant.rule }}
{{- else }}
{{- range uniq $grant.namespaces }}{{ $_ := set $roles . (append (get $roles . | default list) $grant.rule) }}{{ end }}
{{- end }}
{{- end }}
{{ include "flotilla.clusterRole" (dict "top" . "component" "discovery" "account" $name "rules" $rules) }}
{{- range $namespace, $granted := $roles }}
{{- $metadata := dict "name" (include "flotilla.globalName" (list $ "monitors")) "namespace" $namespace }}
{{- $_ := set $metadata "labels" (include "flotilla.labels" (list $ "discovery") | fromYaml) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson $metadata }}
rules: {{ toJson $granted }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $metadata.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- end }}
