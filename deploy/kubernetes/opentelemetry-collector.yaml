# An OpenTelemetry Collector that runs apart from the Helm chart, in the namespace "monitoring".
# It scrapes the port "metrics" of pods with the annotation prometheus.io/scrape: "true", and writes to the workspace "default" of the
# release "flotilla" in the namespace "flotilla". Its role is in roles.yaml. Set the label "cluster" to the name of your cluster.
apiVersion: v1
kind: ServiceAccount
metadata: {name: opentelemetry-collector, namespace: monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: opentelemetry-collector}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: opentelemetry-collector}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: opentelemetry-collector}
subjects:
  - {kind: ServiceAccount, name: opentelemetry-collector, namespace: monitoring}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: opentelemetry-collector, namespace: monitoring}
data:
  config.yml: |
    extensions:
      sigv4auth: {region: us-east-1, service: aps}
    receivers:
      prometheus:
        config:
          global: {scrape_interval: 30s}
          scrape_configs:
            - job_name: pods
              kubernetes_sd_configs: [{role: pod}]
              relabel_configs:
                - {source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape], regex: "true", action: keep}
                - {source_labels: [__meta_kubernetes_pod_phase], regex: Running, action: keep}
                - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: metrics, action: keep}
                - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
                - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
    processors:
      memory_limiter: {check_interval: 1s, limit_percentage: 80, spike_limit_percentage: 20}
      attributes:
        actions: [{key: cluster, value: example, action: insert}]
      batch: {send_batch_max_size: 8192}
    exporters:
      otlphttp:
        endpoint: http://flotilla.flotilla.svc:9480/workspaces/default/api/v1/otlp
        auth: {authenticator: sigv4auth}
        # After an outage, rules need the backlog whole and in order. memory_limiter bounds the queue.
        sending_queue: {num_consumers: 1, queue_size: 100000}
        retry_on_failure: {max_elapsed_time: 0}
    service:
      extensions: [sigv4auth]
      pipelines:
        metrics: {receivers: [prometheus], processors: [memory_limiter, attributes, batch], exporters: [otlphttp]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: opentelemetry-collector, namespace: monitoring}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: opentelemetry-collector}
  template:
    metadata:
      labels: {app.kubernetes.io/name: opentelemetry-collector}
    spec:
      serviceAccountName: opentelemetry-collector
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: opentelemetry-collector
          image: otel/opentelemetry-collector-contrib:0.137.0
          args: [--config=/config/config.yml]
          env:
            # Without this endpoint, the AWS SDK sends the token to AWS.
            - {name: AWS_ENDPOINT_URL_STS, value: "http://flotilla.flotilla.svc:9480"}
            - {name: AWS_ROLE_ARN, value: "arn:aws:iam::000000000000:role/opentelemetry-collector"}
            - {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /identity/token}
            - {name: AWS_REGION, value: us-east-1}
            - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: identity, mountPath: /identity, readOnly: true}
      volumes:
        - name: config
          configMap: {name: opentelemetry-collector}
        - name: identity
          projected:
            sources:
              - serviceAccountToken: {audience: flotilla, path: token}
