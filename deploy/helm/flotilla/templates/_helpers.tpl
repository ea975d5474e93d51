{{/* The limit of 40 characters leaves room for the suffixes of pods and jobs. */}}
{{- define "flotilla.fullname" -}}
{{- $name := ternary .Release.Name (printf "%s-flotilla" .Release.Name) (contains "flotilla" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/* The name of a cluster-wide object. Takes (list $ SUFFIX). */}}
{{- define "flotilla.globalName" -}}
{{- $ := first . -}}
{{ $.Release.Namespace }}:{{ include "flotilla.fullname" $ }}-{{ last . }}
{{- end -}}

{{/* Takes (list $ COMPONENT). */}}
{{- define "flotilla.selector" -}}
app.kubernetes.io/name: flotilla
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* Takes (list $ COMPONENT). */}}
{{- define "flotilla.labels" -}}
{{- $ := first . -}}
{{ include "flotilla.selector" . }}
app.kubernetes.io/version: {{ $.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $.Chart.Name $.Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The name, namespace and labels of an object. Takes (list $ COMPONENT SUFFIX). */}}
{{- define "flotilla.metadata" -}}
{{- $ := first . -}}
name: {{ include "flotilla.fullname" $ }}{{ last . }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "flotilla.labels" (initial .) | nindent 2 }}
{{- end -}}

{{/*
The metadata of a pod. The chart's own labels and annotations take precedence.
Takes (dict "top" $ "component" NAME "values" DICT "annotations" DICT).
*/}}
{{- define "flotilla.podMetadata" -}}
{{- $values := .values | default dict -}}
labels: {{ merge (include "flotilla.selector" (list .top .component) | fromYaml) ($values.podLabels | default dict) | toJson }}
{{- with merge dict (.annotations | default dict) ($values.podAnnotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* A ServiceAccount. The chart's own metadata takes precedence. Takes (list METADATA VALUES). */}}
{{- define "flotilla.serviceAccount" -}}
{{- $metadata := deepCopy (first .) -}}
{{- range $field, $given := (last . | default dict).serviceAccount -}}
{{- with $given }}{{ $_ := set $metadata $field (merge (get $metadata $field | default dict) .) }}{{ end -}}
{{- end -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- toYaml $metadata | nindent 2 }}
{{- end -}}

{{- define "flotilla.rootSecret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-root" (include "flotilla.fullname" .)) }}
{{- end -}}

{{- define "flotilla.metricsSecret" -}}
{{ .Values.auth.existingMetricsSecret | default (printf "%s-metrics" (include "flotilla.fullname" .)) }}
{{- end -}}

{{- define "flotilla.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "flotilla.fullname" .)) }}
{{- end -}}

{{- define "flotilla.encryptionSecret" -}}
{{ .Values.encryption.existingSecret | default (printf "%s-encryption" (include "flotilla.fullname" .)) }}
{{- end -}}

{{- define "flotilla.scheme" -}}
{{ ternary "https" "http" .Values.tls.https }}
{{- end -}}

{{- define "flotilla.host" -}}
{{ include "flotilla.fullname" . }}.{{ .Release.Namespace }}.svc
{{- end -}}

{{- define "flotilla.url" -}}
{{ include "flotilla.scheme" . }}://{{ include "flotilla.host" . }}:9480
{{- end -}}

{{/* The domain under which each node has its name. */}}
{{- define "flotilla.peerDomain" -}}
{{ include "flotilla.fullname" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The part of a pod's spec that all pods share. */}}
{{- define "flotilla.podSpec" -}}
# A Service named flotilla would otherwise add FLOTILLA_* variables, which a node refuses as unknown settings.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $field := list "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The part of a container that all containers share. */}}
{{- define "flotilla.restricted" -}}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{- define "flotilla.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "flotilla.restricted" . }}
{{- end -}}

{{- define "flotilla.toolResources" -}}
resources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 256Mi}
{{- end -}}

{{/* The environment of `flotilla ctl`, as the root user. Takes (dict "top" $ "url" URL "optional" BOOL). */}}
{{- define "flotilla.ctlEnv" -}}
{{- range $variable, $key := dict "ACCESS_KEY" "access-key" "SECRET_KEY" "secret-key" -}}
- name: FLOTILLA_AUTH__ROOT_{{ $variable }}
  valueFrom:
    secretKeyRef: {name: {{ include "flotilla.rootSecret" $.top | quote }}, key: {{ $key }}, optional: {{ $.optional }}}
{{ end -}}
- {name: FLOTILLA_USER, value: "$(FLOTILLA_AUTH__ROOT_ACCESS_KEY):$(FLOTILLA_AUTH__ROOT_SECRET_KEY)"}
- {name: FLOTILLA_URL, value: {{ .url | quote }}}
{{- if .top.Values.tls.https }}
- {name: FLOTILLA_CA, value: /etc/flotilla/tls/ca.crt}
{{- end }}
{{- end -}}

{{/* A volume with the CA certificate but not the nodes' key. Takes (dict "top" $ "optional" BOOL). */}}
{{- define "flotilla.caVolume" -}}
- name: tls
  secret:
    secretName: {{ include "flotilla.tlsSecret" .top | quote }}
    optional: {{ .optional }}
    items: [{key: ca.crt, path: ca.crt}]
{{- end -}}

{{/* A ServiceAccount with a Role. Takes (dict "top" $ "component" NAME "rules" LIST "annotations" DICT). */}}
{{- define "flotilla.jobAccount" -}}
{{- $metadata := include "flotilla.metadata" (list .top .component (printf "-%s" .component)) | fromYaml -}}
{{- with .annotations }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
{{ include "flotilla.serviceAccount" (list $metadata .top.Values.jobs) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $metadata.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $metadata.name }}, namespace: {{ $metadata.namespace | quote }}}
{{- end -}}

{{/* A ClusterRole for a service account. Takes (dict "top" $ "component" NAME "account" NAME "rules" LIST). */}}
{{- define "flotilla.clusterRole" -}}
{{- $name := include "flotilla.globalName" (list .top .component) -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "flotilla.labels" (list .top .component) | nindent 4 }}
rules:
  {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "flotilla.labels" (list .top .component) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ .account }}, namespace: {{ .top.Release.Namespace | quote }}}
{{- end -}}

{{/* The settings that follow from other values, overridden by .Values.settings. */}}
{{- define "flotilla.settings" -}}
{{- $issuer := .Values.issuer.url -}}
{{- $auth := dict "oidc_issuer" $issuer "oidc_audience" "flotilla" "oidc_fetch" true -}}
{{- if regexMatch "^https://kubernetes\\.default(\\.svc|:|/|$)" $issuer -}}
{{- $account := printf "%s=/var/run/secrets/kubernetes.io/serviceaccount" $issuer -}}
{{- $auth = merge $auth (dict "oidc_ca_file" (printf "%s/ca.crt" $account) "oidc_token_file" (printf "%s/token" $account)) -}}
{{- end -}}
{{- $settings := dict "auth" $auth "web" (dict "shutdown_delay" "10s") -}}
{{- if and .Values.backup.existingClaim (eq .Values.backup.existingClaim ((.Values.cold).existingClaim | default "")) -}}
{{- fail "cold.existingClaim and backup.existingClaim must be different claims" -}}
{{- end -}}
{{- range $name, $folder := dict "backup" "file:///backups" "cold" "file:///cold" -}}
{{- with get $.Values $name -}}
{{- if and .url .existingClaim }}{{ fail (printf "set only one of %s.url and %s.existingClaim" $name $name) }}{{ end -}}
{{- $store := pick . "interval" "keep" "after" "cache" -}}
{{- if .readOnly }}{{ $_ := set $store "read_only" true }}{{ end -}}
{{- if .existingClaim -}}
{{- $_ := set $settings $name (set $store "url" $folder) -}}
{{- else if .url -}}
{{- $_ := set $settings $name (merge $store (pick . "url" "region")) -}}
{{- with .endpoint }}{{ $_ := set $store "endpoint" . }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $settings = merge $settings (include "flotilla.cloud" . | fromJson).settings -}}
{{- if .Values.ingress.enabled -}}
{{- $url := printf "%s://%s" (ternary "http" "https" (empty .Values.ingress.tlsSecret)) .Values.ingress.host -}}
{{- $_ := set $settings.web "external_url" $url -}}
{{- end -}}
{{- if include "flotilla.scrapes" . -}}
{{- $_ := set $settings "scrape" (include "flotilla.scrapeSettings" . | fromYaml) -}}
{{- end -}}
{{- mergeOverwrite $settings (deepCopy .Values.settings) | toJson -}}
{{- end -}}

{{/* The file for `flotilla ctl apply`: the values, and a role for the agent and the collector. */}}
{{- define "flotilla.manifest" -}}
{{- $workspaces := dict -}}
{{- range $name, $given := .Values.workspaces -}}
{{- $workspace := deepCopy ($given | default dict) -}}
{{- range $namespace, $file := $workspace.rules -}}
{{- if kindIs "map" $file }}{{ $_ := set $workspace.rules $namespace (toYaml $file) }}{{ end -}}
{{- end -}}
{{- with $workspace.alertmanager -}}
{{- if kindIs "map" .config }}{{ $_ := set . "config" (toYaml .config) }}{{ end -}}
{{- end -}}
{{- $_ := set $workspaces $name $workspace -}}
{{- end -}}
{{- $workspaces = merge $workspaces (dict "default" dict "system" dict) -}}

{{- $wanted := deepCopy .Values.roles -}}
{{- range $component := list "agent" "collector" -}}
{{- $values := get $.Values $component -}}
{{- if $values.enabled -}}
{{- $name := printf "%s-%s" (include "flotilla.fullname" $) $component -}}
{{- $account := dict "namespace" $.Release.Namespace "name" $name -}}
{{- $_ := set $wanted $name (dict "serviceAccount" $account "allow" (dict $values.workspace (list "aps:RemoteWrite"))) -}}
{{- end -}}
{{- end -}}

{{- $issuer := trimPrefix "https://" .Values.issuer.url -}}
{{- $roles := dict -}}
{{- range $name, $role := $wanted -}}
{{- range $workspace, $_ := $role.allow -}}
{{- if not (hasKey $workspaces $workspace) }}{{ fail (printf "%s uses the workspace %s, which is not listed under workspaces" $name $workspace) }}{{ end -}}
{{- end -}}
{{- $subject := printf "system:serviceaccount:%s:%s" $role.serviceAccount.namespace $role.serviceAccount.name -}}
{{- $statement := dict "Effect" "Allow" "Action" "sts:AssumeRoleWithWebIdentity" "Principal" (dict "Federated" $issuer) -}}
{{- $_ := set $statement "Condition" (dict "StringEquals" (dict (printf "%s:sub" $issuer) $subject)) -}}
{{- $_ := set $roles $name (dict "trust" (dict "Version" "2012-10-17" "Statement" $statement) "allow" $role.allow) -}}
{{- end -}}
{{- dict "workspaces" $workspaces "roles" $roles | toYaml -}}
{{- end -}}
