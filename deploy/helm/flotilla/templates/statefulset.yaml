{{- $name := include "flotilla.fullname" . -}}
{{- $domain := include "flotilla.peerDomain" . -}}
{{- $scheme := include "flotilla.scheme" . -}}
{{- $cloud := include "flotilla.cloud" . | fromJson -}}
{{- /* Only the first three pods are initial members, so a change of replicas from 3 up restarts no pod. */ -}}
{{- $initial := list -}}
{{- range until (int (min .Values.replicas 3)) -}}
{{- $initial = append $initial (printf "%s-%d.%s:9481" $name . $domain) -}}
{{- end -}}
{{ include "flotilla.serviceAccount" (list (include "flotilla.metadata" (list . "node" "") | fromYaml) .Values) }}
{{- if .Values.zone.label }}
---
{{- $rule := dict "apiGroups" (list "") "resources" (list "nodes") "verbs" (list "get") }}
{{ include "flotilla.clusterRole" (dict "top" . "component" "node" "account" $name "rules" (list $rule)) }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "flotilla.metadata" (list . "node" "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "flotilla.selector" (list . "node") | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "flotilla.metadata" (list . "node" "") | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # No node is ready without a majority, so the pods must not wait for each other to start.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: 0}
  selector:
    matchLabels:
      {{- include "flotilla.selector" (list . "node") | nindent 6 }}
  template:
    metadata:
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "flotilla" }}
      {{- include "flotilla.podMetadata" (dict "top" . "component" "node" "values" .Values "annotations" $annotations) | nindent 6 }}
    spec:
      {{- include "flotilla.podSpec" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key, $mode := dict "kubernetes.io/hostname" .Values.hostSpread .Values.zone.label .Values.zone.spread }}
        {{- if $key }}
        - topologyKey: {{ quote $key }}
          whenUnsatisfiable: {{ $mode }}
          maxSkew: 1
          labelSelector:
            matchLabels:
              {{- include "flotilla.selector" (list $ "node") | nindent 14 }}
        {{- end }}
        {{- end }}
      {{- with .Values.zone.label }}
      initContainers:
        - name: zone
          {{- include "flotilla.container" $ | nindent 10 }}
          {{- include "flotilla.toolResources" $ | nindent 10 }}
          args: [ctl, kubernetes, zone, --node=$(NODE_NAME), {{ printf "--label=%s" . | quote }}, --output=/etc/flotilla/zone/zone.yml]
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          volumeMounts:
            - {name: zone, mountPath: /etc/flotilla/zone}
      {{- end }}
      containers:
        - name: flotilla
          {{- include "flotilla.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          args:
            - serve
            - --data=/data/node
            - --node-name=$(POD_NAME)
            - --initial-nodes={{ join "," $initial }}
            - --web.listen-address=:9480
            - --rpc.listen-address=:9481
            - --rpc.advertise-address=$(POD_NAME).{{ $domain }}:9481
            - --auth=on
            - --auth.metrics-token-file=/etc/flotilla/metrics/token
            - --rpc.tls=required
            - --rpc.tls-ca-file=/etc/flotilla/tls/ca.crt
            - --rpc.tls-cert-file=/etc/flotilla/tls/tls.crt
            - --rpc.tls-key-file=/etc/flotilla/tls/tls.key
            {{- if .Values.tls.https }}
            - --web.tls=required
            - --web.tls-cert-file=/etc/flotilla/tls/tls.crt
            - --web.tls-key-file=/etc/flotilla/tls/tls.key
            {{- end }}
            {{- if .Values.encryption.enabled }}
            - --storage.encryption-key-file=/etc/flotilla/encryption/key
            {{- end }}
            {{- if .Values.zone.label }}
            - --config.file=/etc/flotilla/zone/zone.yml
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- include "flotilla.ctlEnv" (dict "top" . "url" (printf "%s://localhost:9480" $scheme) "optional" false) | nindent 12 }}
            {{- range $section, $settings := include "flotilla.settings" . | fromJson }}
            {{- range $setting, $value := $settings }}
            - name: {{ printf "FLOTILLA_%s__%s" $section $setting | upper }}
              {{- if kindIs "slice" $value }}
              value: {{ join "," $value | quote }}
              {{- else }}
              {{- /* toJson writes large numbers without an exponent. */}}
              value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
              {{- end }}
            {{- end }}
            {{- end }}
            {{- range $variable, $key := $cloud.variables }}
            - name: {{ $variable }}
              valueFrom:
                secretKeyRef: {{ toJson $key }}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: http, containerPort: 9480}
            - {name: rpc, containerPort: 9481}
          # A rolling update and the disruption budget wait until the node has caught up in every Raft group. Replacing a lost
          # volume can take hours, and a restart would not help, so the probe allows a week.
          startupProbe:
            httpGet: {path: "/-/ready?replicas=all", port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 302400
          readinessProbe:
            {{- $staleReads := has (dig "query" "stale_reads" false .Values.settings | toString) (list "true" "on") }}
            httpGet: {path: {{ ternary "/-/ready?for=reads" "/-/ready" $staleReads | quote }}, port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /-/healthy, port: http, scheme: {{ upper $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          # A rolling update checks only the pods with higher ordinals before it stops one, so the pod checks the others itself.
          lifecycle:
            preStop:
              exec:
                command: [flotilla, ctl, wait, safe-to-stop, --or-all-stopping, --timeout={{ sub .Values.terminationGracePeriodSeconds 60 }}s]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /etc/flotilla/tls, readOnly: true}
            - {name: metrics, mountPath: /etc/flotilla/metrics, readOnly: true}
            {{- if .Values.zone.label }}
            - {name: zone, mountPath: /etc/flotilla/zone, readOnly: true}
            {{- end }}
            {{- if .Values.encryption.enabled }}
            - {name: encryption, mountPath: /etc/flotilla/encryption, readOnly: true}
            {{- end }}
            {{- if include "flotilla.scrapes" . }}
            - {name: scrape, mountPath: /etc/flotilla/scrape, readOnly: true}
            - {name: scrape-token, mountPath: /etc/flotilla/scrape-token, readOnly: true}
            {{- end }}
            {{- if .Values.backup.existingClaim }}
            - {name: backup, mountPath: /backups}
            {{- end }}
            {{- if (.Values.cold).existingClaim }}
            - {name: cold, mountPath: /cold}
            {{- end }}
            {{- range $volume, $_ := $cloud.volumes }}
            - {name: {{ $volume }}, mountPath: /etc/flotilla/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: metrics
          secret: {secretName: {{ include "flotilla.metricsSecret" . | quote }}}
        - name: tls
          secret: {secretName: {{ include "flotilla.tlsSecret" . | quote }}}
        {{- if .Values.zone.label }}
        - {name: zone, emptyDir: {}}
        {{- end }}
        {{- if .Values.encryption.enabled }}
        - name: encryption
          secret: {secretName: {{ include "flotilla.encryptionSecret" . | quote }}}
        {{- end }}
        {{- if include "flotilla.scrapes" . }}
        - name: scrape
          secret: {secretName: {{ $name }}-scrape-files}
        # Optional, so that storage never waits for the token.
        - name: scrape-token
          secret: {secretName: {{ $name }}-scrape-token, optional: true}
        {{- end }}
        {{- if .Values.backup.existingClaim }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ quote .Values.backup.existingClaim }}}
        {{- end }}
        {{- if (.Values.cold).existingClaim }}
        - name: cold
          persistentVolumeClaim: {claimName: {{ quote .Values.cold.existingClaim }}}
        {{- end }}
        {{- range $volume, $source := $cloud.volumes }}
        - {{ set $source "name" $volume | toJson }}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
