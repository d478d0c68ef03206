  node-$node:
    <<: *node
    $network
    volumes:
      - data-$node:/var/lib/logeion
      - ./node-$node.toml:/etc/logeion/node.toml:ro,z
