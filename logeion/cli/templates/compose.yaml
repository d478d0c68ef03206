name: logeion

x-node: &node
  # Build it yourself: docker build -t logeion:local CLONE_OF_LOGEION
  image: logeion:local
  pull_policy: never
  init: true
  restart: unless-stopped
  stop_grace_period: 10m
  cap_drop: [ALL]
  command: [serve, --config, /etc/logeion/node.toml]
$entry
services:
