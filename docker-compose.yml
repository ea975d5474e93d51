# Three nodes with scheduled backups, an HA pair of Prometheus agents, node_exporter, Grafana, and alerts that arrive in a local mailbox.
#   docker compose up --wait      (compiles in a container, unless make image has built the image)
# Nodes: http://localhost:9480, :9482, :9484. Agent: http://localhost:9090. Grafana: http://localhost:3000. Mail: http://localhost:8025
# Dashboards: http://localhost:9480/ui/dashboards
x-node: &node
  image: flotilla:0.5.0
  pull_policy: never
  command: ["serve"]
  restart: unless-stopped
  stop_grace_period: 60s
  healthcheck:
    test: ["CMD", "flotilla", "health", "http://127.0.0.1:9480/-/ready"]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 60s
  # One name for all nodes: a client that is refused by one address goes on to the next.
  networks:
    default:
      aliases: ["flotilla"]

x-environment: &environment
  # Everyone who reaches a port may do everything: docs/guides/access-control.md tells how to change that.
  FLOTILLA_AUTH__ENABLED: "off"
  FLOTILLA_RPC__LISTEN_ADDRESS: "0.0.0.0:9481"
  FLOTILLA_CLUSTER__INITIAL_NODES: "node1:9481,node2:9481,node3:9481"
  # The base of the links in notifications.
  FLOTILLA_WEB__EXTERNAL_URL: "http://localhost:9480"
  # The name under which Grafana passes on the requests of browsers.
  FLOTILLA_WEB__ALLOWED_HOSTS: "flotilla"
  # All nodes share the volume `backups`.
  FLOTILLA_BACKUP__URL: "file:///backups"
  FLOTILLA_BACKUP__INTERVAL: "1h"
  FLOTILLA_BACKUP__KEEP: "24"
  FLOTILLA_DASHBOARDS__DIRECTORY: "/etc/flotilla/dashboards"

# Grafana dashboards in this directory appear in the web UI.
x-dashboards: &dashboards "./deploy/demo/dashboards:/etc/flotilla/dashboards:ro"

# Both agents scrape all targets. Flotilla stores the samples of one, and switches to the other when that one stops.
x-agent: &agent
  image: prom/prometheus:v3.7.3
  command:
    - --agent
    - --config.file=/etc/prometheus/prometheus.yml
    - --storage.agent.path=/prometheus
  restart: unless-stopped

# Loads a file into a workspace and exits. `docker compose up` runs it again.
x-loader: &loader
  image: flotilla:0.5.0
  pull_policy: never
  restart: on-failure:5
  healthcheck:
    disable: true
  depends_on:
    node1:
      condition: service_healthy
  volumes: ["./deploy/compose/alerting:/etc/flotilla/alerting:ro"]

services:
  node1:
    <<: *node
    # Only one service builds the image. Several would write the same tag at the same time, which can fail.
    build: .
    environment:
      <<: *environment
      FLOTILLA_NODE__NAME: "node1"
      FLOTILLA_RPC__ADVERTISE_ADDRESS: "node1:9481"
    ports: ["127.0.0.1:9480:9480"]
    volumes: ["node1:/data", "backups:/backups", *dashboards]

  node2:
    <<: *node
    environment:
      <<: *environment
      FLOTILLA_NODE__NAME: "node2"
      FLOTILLA_RPC__ADVERTISE_ADDRESS: "node2:9481"
    ports: ["127.0.0.1:9482:9480"]
    volumes: ["node2:/data", "backups:/backups", *dashboards]

  node3:
    <<: *node
    environment:
      <<: *environment
      FLOTILLA_NODE__NAME: "node3"
      FLOTILLA_RPC__ADVERTISE_ADDRESS: "node3:9481"
    ports: ["127.0.0.1:9484:9480"]
    volumes: ["node3:/data", "backups:/backups", *dashboards]

  load-rules:
    <<: *loader
    command: ["ctl", "rules", "load", "/etc/flotilla/alerting/rules.yml", "--url=http://node1:9480"]

  load-alertmanager:
    <<: *loader
    command: ["ctl", "alertmanager", "load", "/etc/flotilla/alerting/alertmanager.yml", "--url=http://node1:9480"]

  # The built-in alerts about the cluster fire in the workspace `system`.
  load-system-alertmanager:
    <<: *loader
    command: ["ctl", "alertmanager", "load", "/etc/flotilla/alerting/alertmanager.yml", "--workspace=system", "--url=http://node1:9480"]

  # Accepts all mail on port 1025, forwards none, and shows it in the browser.
  mailpit:
    image: axllent/mailpit:v1.27
    restart: unless-stopped
    ports: ["127.0.0.1:8025:8025"]

  agent:
    <<: *agent
    environment:
      REPLICA: "agent"
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - agent:/prometheus

  agent-b:
    <<: *agent
    environment:
      REPLICA: "agent-b"
    volumes:
      - ./deploy/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - agent-b:/prometheus

  # Reports the CPUs and the memory of the host, but the network and the file systems of its own container.
  node-exporter:
    image: prom/node-exporter:v1.9.1
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.2.0
    # `docker compose up --wait` counts a container that has exited as a failure, unless a service waits for its completion.
    depends_on:
      load-rules: {condition: service_completed_successfully}
      load-alertmanager: {condition: service_completed_successfully}
      load-system-alertmanager: {condition: service_completed_successfully}
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: "Viewer"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: "/var/lib/grafana/dashboards/overview.json"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./deploy/compose/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/helm/flotilla/files/dashboards:/var/lib/grafana/dashboards:ro
      - grafana:/var/lib/grafana

volumes:
  node1: {}
  node2: {}
  node3: {}
  backups: {}
  agent: {}
  agent-b: {}
  grafana: {}
