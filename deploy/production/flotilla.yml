# The configuration of a production cluster. It is the same on all nodes. Each node gets its own name, zone and address:
#
#   flotilla serve --config.file=/etc/flotilla/flotilla.yml --node-name=n1 --zone=a --rpc.advertise-address=n1.example:9481
node:
  data: /var/lib/flotilla

cluster:
  name: prod
  initial_nodes: [n1.example:9481, n2.example:9481, n3.example:9481]

web:
  listen_address: ":9480"
  external_url: https://metrics.example
  # haproxy.cfg notices within 4 s that a node is not ready.
  shutdown_delay: 10s
  tls: required
  tls_cert_file: /etc/flotilla/node.crt
  tls_key_file: /etc/flotilla/node.key

rpc:
  listen_address: ":9481"
  tls: required
  tls_ca_file: /etc/flotilla/ca.crt
  tls_cert_file: /etc/flotilla/node.crt
  tls_key_file: /etc/flotilla/node.key

auth:
  root_access_key_file: /etc/flotilla/root.key
  root_secret_key_file: /etc/flotilla/root.secret

storage:
  # Keep a copy outside the cluster. Without it, the data and its backups are lost.
  encryption_key_file: /etc/flotilla/encryption.key

backup:
  url: s3://bucket/flotilla
  region: eu-west-1
  credentials_file: /etc/flotilla/aws

emergency:
  webhook_url: https://pager.example/flotilla
