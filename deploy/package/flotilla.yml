# One node that serves this machine only. `flotilla serve --help` lists every setting, and
# `flotilla serve --config.file=/etc/flotilla/flotilla.yml --config.check` checks this file.
node:
  data: /var/lib/flotilla

web:
  # To serve other machines, listen on ":9480" and set the root key below.
  listen_address: 127.0.0.1:9480

# auth:
#   root_access_key_file: /etc/flotilla/root.key
#   root_secret_key_file: /etc/flotilla/root.secret

cluster:
  # For three or more nodes, replace this line by initial_nodes before the first start, and set the rpc section.
  bootstrap: true
  # initial_nodes: [n1.example:9481, n2.example:9481, n3.example:9481]

# rpc:
#   listen_address: ":9481"
#   advertise_address: n1.example:9481
#   tls: required
#   tls_ca_file: /etc/flotilla/ca.crt
#   tls_cert_file: /etc/flotilla/n1.crt
#   tls_key_file: /etc/flotilla/n1.key

storage:
  retention: 150d
