# Three Quorate nodes on one machine. Run ./create-keys first; see docs/operate/compose.md.
name: quorate

x-node: &node
  image: ${QUORATE_IMAGE:-quorate}
  # The image is built locally. Pulling this name could fetch somebody else's image.
  pull_policy: never
  restart: unless-stopped
  # Longer than drain_timeout in quorate.toml, so that the engine does not kill a draining node.
  stop_grace_period: 5m30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges"]
  # The key files keep their owner and mode from the host, so the node reads them as their group.
  group_add: ["${QUORATE_KEYS_GID:?run ./create-keys first}"]
  secrets: [cluster.key, secret.keys, admin.token]
  tmpfs: ["/tmp:exec,mode=1777"]
  healthcheck:
    test: [CMD, quorate, api, /readyz]
    interval: 5s
    timeout: 5s
    start_period: 1m

x-config: &config ./quorate.toml:/etc/quorate/quorate.toml:ro

services:
  quorate-1:
    <<: *node
    hostname: quorate-1
    ports: ["127.0.0.1:8781:8780"]
    volumes: [*config, "data-1:/var/lib/quorate"]
  quorate-2:
    <<: *node
    hostname: quorate-2
    ports: ["127.0.0.1:8782:8780"]
    volumes: [*config, "data-2:/var/lib/quorate"]
  quorate-3:
    <<: *node
    hostname: quorate-3
    ports: ["127.0.0.1:8783:8780"]
    volumes: [*config, "data-3:/var/lib/quorate"]

volumes:
  data-1:
  data-2:
  data-3:

secrets:
  cluster.key: {file: keys/cluster.key}
  secret.keys: {file: keys/secret.keys}
  admin.token: {file: keys/admin.token}
