name: logeion

x-node: &node
  # Build it yourself: docker build -t logeion:local CLONE_OF_LOGEION
  image: logeion:local
  pull_policy: never
  init: true
  restart: unless-stopped
  stop_grace_period: 10m
  cap_drop: [ALL]
  ulimits:
    nofile: 100000
  environment:
    CLUSTER_SECRET: ${CLUSTER_SECRET:?the file .env is missing}
  # A mounted file would keep its owner and group of the host, so the container's user could not read the secret.
  entrypoint:
    - sh
    - -ec
    - |
      umask 077
      printenv CLUSTER_SECRET > /run/logeion/cluster.secret
      exec env -u CLUSTER_SECRET logeion "$$@"
    - logeion
  command: [serve, --config, /etc/logeion/node.toml]

services:
