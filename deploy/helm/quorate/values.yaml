# See docs/operate/kubernetes.md in the Quorate repository.

image:
  # Required. Build the image with deploy/Dockerfile and push it to your registry.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Default: the release name, with "-quorate" appended unless it contains that word.
fullnameOverride: ""
clusterDomain: cluster.local

# A Secret with cluster.key, secret.keys and admin.token. If empty, the chart generates one and
# keeps it across upgrades and after an uninstall. Set it if you render the chart without access
# to the cluster, as `helm template` and Argo CD do, or each rendering has new keys.
existingSecret: ""

server:
  # The number of voters: 1, 3, 5 or 7.
  replicas: 3
  # Run tasks in the server pods. A task that runs out of memory can then kill a voter.
  runTasks: true
  # How long a stopping pod waits for its running tasks.
  drainSeconds: 300
  # More keys for quorate.toml; see `quorate help config`.
  config:
    # Network volumes and CPU limits cause pauses that the default of 300ms does not allow for.
    election_timeout: 1s
  persistence:
    size: 10Gi
    # Default: the cluster's default class.
    storageClass: ""
  # "required" puts each server on its own node. "preferred" allows sharing, for small clusters.
  antiAffinity: required
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  # Replaces the anti-affinity above.
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

workers:
  # The number of standalone workers.
  replicas: 0
  # A Secret with the key `credential`. Default: FULLNAME-worker. The pods wait until it exists.
  credentialSecret: ""
  # Default: the image of the servers. Give a complete reference.
  image: ""
  drainSeconds: 300
  # Worker labels, which tasks select with `runs_on`.
  labels: {}
  # More flags for `quorate worker`, such as ["--slots=4"].
  extraArgs: []
  # Ephemeral workers, which KEDA starts on demand. They share the other values of `workers`, except
  # `replicas` and `persistence`. See docs/operate/autoscaling.md.
  autoscaling:
    enabled: false
    max: 20
    idleTimeout: 5m
    # The size of one worker. Set it here and not in extraArgs, because the demand depends on it.
    slots: 8
    cpu: ""
    memory: ""
    # The remote jobs that the image can run. Default: hooks, and kubernetes if jobs.namespaces is set.
    kinds: []
    # The Quorate namespaces for which the workers' credential reserves them, if any.
    namespaces: []
    # A Secret with a viewer's token under the key `token`. Default: FULLNAME-demand.
    tokenSecret: ""
  # Without a volume, a replaced pod loses its caches. If it is killed, it also loses recent logs.
  persistence:
    enabled: false
    size: 10Gi
    storageClass: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []
  priorityClassName: ""
  podAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

jobs:
  # The namespaces in which `kubernetes` tasks may run; the first is the default. They must exist,
  # and must not include the release's own. The chart creates a Role in each, and a service account
  # unless you name one below. See docs/tasks/kubernetes.md.
  namespaces: []

# Tasks get this account's token only if `mountToken` is set.
serviceAccount:
  name: ""
  mountToken: false

# Both contexts meet the restricted Pod Security Standard.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  # Makes the volume writable and the keys readable.
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

service:
  type: ClusterIP
  port: 8780
  annotations: {}

# The controller must connect to the service with HTTPS. Set its annotation for that, and list its
# addresses in server.config.trusted_proxies.
ingress:
  enabled: false
  className: ""
  host: ""
  # The Secret with the certificate for `host`. Default: the controller's own certificate.
  tlsSecret: ""
  annotations: {}

# Lets a node drain evict only one server at a time. It is not created for a single server.
disruptionBudget: true
