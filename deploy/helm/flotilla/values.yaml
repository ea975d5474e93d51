# The values of the Flotilla chart. See docs/operate/kubernetes.md.

# Number of nodes: 1, or 3 and more. Change it only with Helm, which drains nodes before it removes them.
replicas: 3
# How long an upgrade waits for nodes to drain. Helm's --timeout must be longer.
drainTimeout: 4m
scaleProtection:
  # Refuse `kubectl scale` to fewer pods, except to 0. Applies from Kubernetes 1.30. Turn it off if you may not create admission policies.
  enabled: true

image:
  repository: flotilla
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Default: the release name, followed by "-flotilla" unless it contains that word.
fullnameOverride: ""
clusterDomain: cluster.local

# Settings of the nodes, as in the configuration file: {storage: {retention: 30d}}. Put secrets into extraEnv instead.
settings: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# A node derives all its memory budgets from the limit.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# Kubernetes does not allow changing these after the installation.
persistence:
  size: 50Gi
  # Default: the cluster's default storage class.
  storageClass: ""

# A pod that is told to stop waits for the redundancy of the others for at most this long.
terminationGracePeriodSeconds: 1800

zone:
  # The label of Kubernetes nodes that names their zone. If empty, the chart sets no zones and may not read nodes.
  label: topology.kubernetes.io/zone
  # ScheduleAnyway prefers an even spread. DoNotSchedule requires it, and needs the label on the nodes.
  spread: ScheduleAnyway
# The same choice for the spread over Kubernetes nodes.
hostSpread: ScheduleAnyway

# These three apply to all pods of the chart.
nodeSelector: {}
tolerations: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# These apply to the Flotilla nodes.
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
serviceAccount:
  annotations: {}
  labels: {}

# These apply to the Jobs that prepare and set up the cluster. The agent and the collector take the same three values.
jobs:
  # For example, {sidecar.istio.io/inject: "false"}, because a sidecar keeps a Job from completing.
  podAnnotations: {}
  podLabels: {}
  serviceAccount:
    annotations: {}
    labels: {}

auth:
  # A Secret with the keys access-key and secret-key. Default: generated.
  existingSecret: ""
  # A Secret with the key "token", with which /metrics shows each workspace. Default: generated.
  existingMetricsSecret: ""

tls:
  # A Secret with the keys ca.crt, tls.crt and tls.key. The certificate needs the URI spiffe://flotilla/node/NAME. Default: generated.
  existingSecret: ""
  # Serve HTTPS with this certificate. Connections between nodes always use mutual TLS.
  https: false

# Encryption at rest. It cannot be turned on or off after the installation.
encryption:
  enabled: false
  # A Secret with 64 hexadecimal digits in the key "key". Default: generated.
  existingSecret: ""

# The nodes' credentials for S3, KMS, SNS and EC2 discovery.
aws:
  # keys, profile, web-identity, pod-identity or instance-role. Default: none.
  credentials: ""
  # For keys, a Secret with the keys access-key and secret-key. For profile, one with a credentials file in the key "credentials".
  existingSecret: ""
  # For profile. Default: default.
  profile: ""
  # For web-identity, the role that the nodes assume with their service account.
  roleArn: ""
  # SNS topics to which workspaces may publish with these credentials, as WORKSPACE_ID=TOPIC_ARN.
  snsAllow: []

backup:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Set this or existingClaim to enable backups.
  url: ""
  # A ReadWriteMany volume claim that stores the backups.
  existingClaim: ""
  interval: 6h
  keep: 28
  region: us-east-1
  # URL of a server other than that of AWS, Google or Azure.
  endpoint: ""
  # A Secret with the keys access-key and secret-key for S3, key.json for Google, or account-key for Azure.
  # Without it or roleArn, S3 uses the credentials under aws.
  existingSecret: ""
  # An AWS role that the nodes assume with their service account, instead of an access key.
  roleArn: ""
  # Name the S3 bucket in the host name instead of the path.
  virtualHosted: false
  # The KMS key with which S3 encrypts new objects.
  sseKmsKey: ""
  azure:
    account: ""
    # A workload identity that the nodes assume with their service account, instead of an account key.
    clientId: ""
    tenantId: ""

# The cold tier moves old days from the disks to a store. Never remove or change the location while days are cold.
cold:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX, apart from the backups. Set this or existingClaim to enable the tier.
  url: ""
  # A ReadWriteMany volume claim that stores the days.
  existingClaim: ""
  # The default age at which a day moves. "off" brings the days back.
  after: 7d
  # The size of the cache on each node's volume.
  cache: 1GiB
  # Reads the store without changing it.
  readOnly: false
  # The remaining values work as those under backup.
  region: us-east-1
  endpoint: ""
  existingSecret: ""
  roleArn: ""
  virtualHosted: false
  sseKmsKey: ""
  azure:
    account: ""
    clientId: ""
    tenantId: ""

service:
  type: ClusterIP
  annotations: {}

ingress:
  enabled: false
  host: ""
  className: ""
  annotations: {}
  # A Secret with the certificate for the host. Without it, the ingress serves plain HTTP.
  tlsSecret: ""

networkPolicy:
  enabled: true
  # NetworkPolicy peers that may use the HTTP port besides the chart's pods. Default: all.
  clients: []

# Workspaces by alias. The names default and system refer to the built-in workspaces.
workspaces: {}
#   team-a:
#     configuration: {retentionPeriodInDays: 30}
#     limits: {max_series: 1000000}
#     rules:
#       NAMESPACE: a rule file, as text or as a mapping
#     alertmanager:
#       config: an alertmanager.yml, as text or as a mapping
#       templates: {NAME.tmpl: text}

# Roles that service accounts assume with a token for the audience "flotilla".
roles: {}
#   writer:
#     serviceAccount: {namespace: monitoring, name: prometheus}
#     allow: {team-a: [aps:RemoteWrite]}

issuer:
  # The issuer of service account tokens: kubectl get --raw /.well-known/openid-configuration
  url: https://kubernetes.default.svc.cluster.local

# What the nodes, the agent and the collector scrape: Flotilla, the kubelets, and pods with the annotation prometheus.io/scrape: "true".
collection:
  # The value of the label "cluster". Required with the agent or the collector, and different for each Kubernetes cluster.
  cluster: ""
  interval: 30s
  kubelet:
    enabled: true
    # Needed if the kubelets have self-signed certificates, as with kubeadm and kind.
    insecureSkipVerify: false
  # Act on the annotations prometheus.io/honor_labels: "true" and prometheus.io/param_*, and scrape the native sidecars of annotated pods.
  extendedAnnotations: false
  extraScrapeConfigs: []

# The nodes scrape this Kubernetes cluster themselves. See docs/reference/scrape-kubernetes.md.
scrape:
  enabled: false
  # kube-prometheus-stack: take the place of that chart's Prometheus. It implies enabled and monitors.enabled, and replaces the
  # default jobs for Kubernetes with the monitors of that chart.
  preset: ""
  # default, a workspace that has an id under workspaces, or the generated ID of an existing one.
  workspace: default
  # Your own prometheus.yml, as text or as a mapping. With `scrape_config_files: [kubernetes.yml]`, it keeps the chart's jobs.
  config: null
  # Rule files by name, as text or as mappings. They are stored beside prometheus.yml as NAME.rules.yml.
  ruleFiles: {}
  # Other files that prometheus.yml refers to, by file name.
  files: {}
  # The objects of the Prometheus Operator. They need its CRDs, but not the Operator.
  monitors:
    enabled: false
    # Which objects go to which workspace. The default is all objects, to scrape.workspace.
    # The default kinds are ServiceMonitor, PodMonitor, Probe and PrometheusRule. The preset adds ScrapeConfig and AlertmanagerConfig.
    selections: [{}]
    #   - {workspace: team-a, namespaces: [shop], namespaceSelector: team=a, selector: "tier in (web)", kinds: [ScrapeConfig]}
    # Show the dashboards in ConfigMaps with the label grafana_dashboard in the web UI, by adding the kind ConfigMap to every selection.
    # The nodes may then read all ConfigMaps: in all namespaces, unless those selections list namespaces.
    dashboards: false
    # Let the nodes read the Secrets and ConfigMaps that monitors refer to: in all namespaces, unless every selection lists namespaces.
    readSecrets: true
    # The addresses that monitors may scrape. The default for ports is all.
    networks: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10, "fc00::/7"]
    ports: []
    # Where monitors may send the scrape token, besides the API server: [{networks: [10.0.0.0/20], ports: [10250]}]
    # With the preset, the default is the addresses of the Kubernetes nodes: [{nodes: true, ports: [10250, 10257, 10259]}]
    tokenRecipients: []
  # More entries of the sources file, for the scrapers of the AMP API.
  extraSources: []

# Prometheus in agent mode.
agent:
  enabled: false
  workspace: default
  # With 2, the agents are an HA pair.
  replicas: 1
  image: prom/prometheus:v3.7.3
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

# The OpenTelemetry Collector, as an alternative to the agent.
collector:
  enabled: false
  workspace: default
  image: otel/opentelemetry-collector-contrib:0.137.0
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

monitoring:
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboards:
    enabled: false
    labels: {grafana_dashboard: "1"}
  # These two need the Prometheus Operator.
  serviceMonitor:
    enabled: false
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
