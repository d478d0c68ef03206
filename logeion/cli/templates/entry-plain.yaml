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
