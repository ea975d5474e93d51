{{- /*
This Job applies the workspaces and roles. It is not a hook, because Helm runs hooks only after the agent is ready, and the agent needs
its role first. The spec of a Job cannot change, so its name does: with the revision, and for tools without revisions with the values.
*/ -}}
{{- $name := include "flotilla.fullname" . -}}
{{- $hash := list (omit .Values "scrape") .Chart.Version .Chart.AppVersion | toJson | sha256sum | trunc 6 -}}
{{- $rule := dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (printf "%s-workspaces" $name)) "verbs" (list "patch") -}}
{{- $claims := dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "list" "patch") -}}
{{ include "flotilla.jobAccount" (dict "top" . "component" "setup" "rules" (list $rule $claims)) }}
---
# The Job fills this with the ID of each workspace.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "flotilla.metadata" (list . "setup" "-workspaces") | nindent 2 }}
---
# Alertmanager configurations contain passwords.
apiVersion: v1
kind: Secret
metadata:
  {{- include "flotilla.metadata" (list . "setup" "-setup") | nindent 2 }}
data:
  manifest.yml: {{ include "flotilla.manifest" . | b64enc }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "flotilla.metadata" (list . "setup" (printf "-setup-%d-%s" .Release.Revision $hash)) | nindent 2 }}
spec:
  backoffLimit: 2
  template:
    metadata:
      {{- include "flotilla.podMetadata" (dict "top" . "component" "setup" "values" .Values.jobs) | nindent 6 }}
    spec:
      {{- include "flotilla.podSpec" . | nindent 6 }}
      serviceAccountName: {{ $name }}-setup
      restartPolicy: Never
      containers:
        - name: setup
          {{- include "flotilla.container" . | nindent 10 }}
          {{- include "flotilla.toolResources" . | nindent 10 }}
          args:
            - ctl
            - kubernetes
            - set-up
            - /etc/flotilla/setup/manifest.yml
            - --owner=helm
            - --retry-for=30m
            - --config-map={{ $name }}-workspaces
            - --stateful-set={{ $name }}
            - --replicas={{ .Values.replicas }}
          env:
            {{- include "flotilla.ctlEnv" (dict "top" . "url" (include "flotilla.url" .) "optional" false) | nindent 12 }}
          volumeMounts:
            - {name: setup, mountPath: /etc/flotilla/setup, readOnly: true}
            - {name: tls, mountPath: /etc/flotilla/tls, readOnly: true}
      volumes:
        - name: setup
          secret: {secretName: {{ $name }}-setup}
        {{- include "flotilla.caVolume" (dict "top" . "optional" false) | nindent 8 }}
