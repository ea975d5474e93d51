{{- /*
This hook runs before Helm changes anything. It generates the Secrets in the cluster, so rendering the chart again never changes a key,
and it drains the nodes that a lower number of replicas removes.
*/ -}}
{{- $name := include "flotilla.fullname" . -}}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}
{{- $secrets := list -}}
{{- if not .Values.auth.existingSecret -}}
{{- $secrets = append $secrets (printf "--root-secret=%s" (include "flotilla.rootSecret" .)) -}}
{{- end -}}
{{- if not .Values.auth.existingMetricsSecret -}}
{{- $secrets = append $secrets (printf "--metrics-secret=%s" (include "flotilla.metricsSecret" .)) -}}
{{- end -}}
{{- if and .Values.encryption.enabled (not .Values.encryption.existingSecret) -}}
{{- $secrets = append $secrets (printf "--encryption-secret=%s" (include "flotilla.encryptionSecret" .)) -}}
{{- end -}}
{{- if not .Values.tls.existingSecret -}}
{{- $host := include "flotilla.host" . -}}
{{- $hosts := list "localhost" "127.0.0.1" $name (trimSuffix ".svc" $host) $host (printf "%s.%s" $host .Values.clusterDomain) -}}
{{- $hosts = append $hosts (printf "*.%s" (include "flotilla.peerDomain" .)) -}}
{{- $secrets = append $secrets (printf "--tls-secret=%s" (include "flotilla.tlsSecret" .)) -}}
{{- $secrets = append $secrets (printf "--cluster-name=%s" (dig "cluster" "name" "flotilla" .Values.settings)) -}}
{{- $secrets = append $secrets (printf "--hosts=%s" (join "," $hosts)) -}}
{{- end -}}
{{- $rules := list (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list $name) "verbs" (list "get")) -}}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "get" "list")) -}}
{{- if $secrets -}}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "secrets") "verbs" (list "create")) -}}
{{- end -}}
{{ include "flotilla.jobAccount" (dict "top" . "component" "prepare" "rules" $rules "annotations" (merge (dict "helm.sh/hook-weight" "-1") $hook)) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "flotilla.metadata" (list . "prepare" "-prepare") | nindent 2 }}
  annotations:
    {{- toYaml $hook | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      {{- include "flotilla.podMetadata" (dict "top" . "component" "prepare" "values" .Values.jobs) | nindent 6 }}
    spec:
      {{- include "flotilla.podSpec" . | nindent 6 }}
      serviceAccountName: {{ $name }}-prepare
      restartPolicy: Never
      containers:
        - name: prepare
          {{- include "flotilla.container" . | nindent 10 }}
          {{- include "flotilla.toolResources" . | nindent 10 }}
          args:
            - ctl
            - kubernetes
            - prepare
            - --stateful-set={{ $name }}
            - --replicas={{ .Values.replicas }}
            - --drain-timeout={{ .Values.drainTimeout }}
            {{- if (include "flotilla.manifest" . | fromYaml).roles }}
            - --issuer={{ .Values.issuer.url }}
            {{- end }}
            {{- range $secrets }}
            - {{ quote . }}
            {{- end }}
          # The Secrets do not exist yet at the first installation, which does not contact the nodes.
          env:
            {{- include "flotilla.ctlEnv" (dict "top" . "url" (include "flotilla.url" .) "optional" true) | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /etc/flotilla/tls, readOnly: true}
      volumes:
        {{- include "flotilla.caVolume" (dict "top" . "optional" true) | nindent 8 }}
