# Generated from values.schema.json. To update: REDRIVE_REGENERATE=1 make test-chart

# The contents of the topology's TOML file. Required. Pass it with `--set-file topology=shop.toml`.
topology: ''

# Keys that replace or extend those of `topology`, such as `{pipeline: {orders: {retry: {tiers: [1s]}}}}`.
# Tables are merged, and any other value is replaced. An empty key changes nothing.
topologyOverrides: {}

# Number of worker pods. Ignored if `hpa` or `keda` is enabled. Workers beyond the source's partition count are
# idle.
replicas: 2

# Ordinal of the first pod. A pod's ordinal is its instance number. Two releases with the same `app` on one
# Kafka cluster must not share an instance number.
firstInstance: 0

# Add `static-membership = true` to `[defaults.workers]` in the topology. A crashed container then gets its
# tasks back as soon as it restarts, without waiting for the session timeout. With the classic group protocol,
# pods are static members even without this value.
staticMembership: false

# Time allowed for a graceful shutdown. With 0, the chart uses the topology's largest sum of `drain` and
# `transaction-timeout`, and adds 20 s for broker requests. By default that is 65 s. A value below `drain` plus
# `transaction-timeout` is rejected.
terminationGracePeriodSeconds: 0

# How long a pod must be ready before a rolling upgrade continues with the next pod. Kubernetes before 1.34
# ignores it, so there the readiness probe waits instead, for up to 30 s.
minReadySeconds: 5

# Replaces the chart name in object names and labels.
nameOverride: ''

# Replaces the generated object name, which combines the release name and the chart name. A name longer than 45
# characters is truncated and gets a hash suffix.
fullnameOverride: ''

# The container image. Build it with `make image`.
image:
  # The repository that you pushed the image to.
  repository: redrive
  # Image tag. If empty, the chart's `appVersion` is used.
  tag: ''
  # Image digest. Takes precedence over `tag`.
  digest: ''
  # Image pull policy.
  pullPolicy: IfNotPresent
  # Names of image pull Secrets.
  pullSecrets: []

# Logging. Logs are written to stderr.
log:
  # Log level, with the same values as `--log-level`.
  level: info
  # Log format.
  format: json

# Secrets that the topology reads from environment variables or files.
secrets:
  # Environment variables from existing Secrets. For example, `KAFKA_PASSWORD: {name: kafka, key: password}`
  # provides `{ env = "KAFKA_PASSWORD" }` in the topology.
  env: {}
  # Names of existing Secrets to mount at `/etc/redrive/secrets/NAME`. Refer to their files with `{ file = … }`
  # or, for TLS, `ssl.ca.location`.
  files: []
  # Environment variables that the chart stores in a new Secret, such as `KAFKA_PASSWORD: …`. Helm also stores
  # these values with the release.
  values: {}

# The Job that runs `redrive topics apply` before each install and upgrade.
topics:
  # Run the Job. Disable it if you create the topics in another way.
  enabled: true
  # Only list the required topic changes. If there are any, the install or upgrade fails before it changes a pod.
  dryRun: false
  # Environment variables for a Kafka login that has the ACLs to create topics. They have the format of
  # `secrets.env` and take precedence over it.
  secretEnv: {}
  # Annotations for the Job and for the objects that only it uses. They can change its hook, its hook weight or
  # its Argo CD sync wave.
  annotations: {}
  # Time limit of the Job, including its wait for a Secret. Keep it below Helm's `--timeout`.
  timeoutSeconds: 280

# Run `redrive topics plan --before-run` in an init container of each worker pod.
checkTopics: true

# The pod that `helm test` starts. It runs `redrive canary`.
canary:
  # Include the test pod.
  enabled: true
  # Time limit of the canary.
  timeoutSeconds: 55

# A Deployment and a Service named `NAME-monitor` that run `redrive page`. It exports the lag metrics while no
# worker runs, which the alert `RedriveStopped` needs. You can also run commands in its pod.
monitor:
  # Create the monitor. `serviceMonitor` and `podMonitor` then scrape it too.
  enabled: false
  # Resource requests and limits of the monitor container.
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
    limits:
      memory: 1Gi

# Container ports. They must match the listen addresses in the topology.
ports:
  # The port of `http.listen`. It serves the probes, the web UI, the metrics and `/scale`.
  http: 9400
  # The port of `http.admin-listen`. Set it to expose the admin API in the Service. With 0, use `kubectl
  # port-forward` to reach the admin API.
  admin: 0

# The Service for the web UI and the metrics.
service:
  # Service type.
  type: ClusterIP
  # Annotations for the Service.
  annotations: {}

# An Ingress for the web UI.
ingress:
  # Create the Ingress. Requires `host`.
  enabled: false
  # Host name of the web UI.
  host: ''
  # The port to publish. `admin` requires `ports.admin`, and `http.tokens-file` or `http.oidc` in the topology.
  # `http` serves the read-only web UI and the metrics without a login.
  port: admin
  # Ingress class. If empty, the cluster's default is used.
  className: ''
  # Annotations for the Ingress.
  annotations: {}
  # TLS for `host`.
  tls:
    # Disable it only if a load balancer in front terminates TLS.
    enabled: true
    # Name of the Secret with the certificate. If empty, the ingress controller's default certificate is used.
    secretName: ''

# The ServiceAccount of the pods. Its token is not mounted.
serviceAccount:
  # Create the ServiceAccount, and a second one named `NAME-topics` for the topics Job.
  create: true
  # Name of the ServiceAccount. If empty, it is the release's full name when `create` is true, and `default`
  # otherwise.
  name: ''
  # Annotations for both ServiceAccounts, for example for workload identity.
  annotations: {}

# Resource requests and limits of the worker container. A CPU limit causes throttling, which adds latency.
resources:
  requests:
    cpu: 250m
    memory: 256Mi
  limits:
    memory: 1Gi

# Resource requests and limits of the topics Job and the canary.
jobResources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

# Security context of all pods. On OpenShift, set `runAsUser`, `runAsGroup` and `fsGroup` to `null`.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault

# Security context of all containers.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL

# Limits how many worker pods a node drain may evict at the same time.
podDisruptionBudget:
  # Create a PodDisruptionBudget.
  enabled: true
  # Maximum number of unavailable pods, or a percentage such as `25%`.
  maxUnavailable: 1

# Autoscaling on CPU usage.
hpa:
  # Create a HorizontalPodAutoscaler. Cannot be combined with `keda`.
  enabled: false
  # Minimum number of pods.
  minReplicas: 1
  # Maximum number of pods.
  maxReplicas: 6
  # Target CPU usage, as a percentage of the CPU request.
  cpuPercent: 70
  # The autoscaler's `behavior` field. Every scaling step causes a rebalance.
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 600

# Autoscaling on consumer lag. Only due records count, so records that wait for a retry add no pods.
keda:
  # Create a ScaledObject. Requires KEDA. Cannot be combined with `hpa`.
  enabled: false
  # Minimum number of pods. It cannot be 0, because the pods serve the scaling metric and commit the offsets of
  # idle topics.
  minReplicas: 1
  # Maximum number of pods.
  maxReplicas: 6
  # Target number of due records per pod, for each pipeline.
  dueRecordsPerReplica: 10000
  # Also add pods while the oldest due record that they could handle is older than this. 0 disables it.
  dueLagSeconds: 0
  # The pipelines to scale on. If empty, all pipelines are used.
  pipelines: []
  # The autoscaler's `behavior` field. See `hpa.behavior`.
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 600

# Prometheus scraping through the Service. Cannot be combined with `podMonitor`.
serviceMonitor:
  # Create a ServiceMonitor. Requires the Prometheus Operator.
  enabled: false
  # Labels that match the `serviceMonitorSelector` of your Prometheus.
  labels: {}
  # Scrape interval.
  interval: 15s
  # Relabeling rules that drop or change series.
  metricRelabelings: []

# Prometheus scraping of the pods directly. Cannot be combined with `serviceMonitor`.
podMonitor:
  # Create a PodMonitor. Requires the Prometheus Operator.
  enabled: false
  # Labels that match the `podMonitorSelector` of your Prometheus.
  labels: {}
  # Scrape interval.
  interval: 15s
  # Relabeling rules that drop or change series.
  metricRelabelings: []

# Alerting rules. They match only the topology's `app` in the release's namespace.
prometheusRule:
  # Create a PrometheusRule. Requires the Prometheus Operator.
  enabled: false
  # Labels that match the `ruleSelector` of your Prometheus.
  labels: {}
  # Labels to add to every alert, for routing.
  alertLabels: {}
  # Base URL of your copy of the redrive repository. It is prepended to the `docs/runbooks/…` path of each alert.
  runbookUrl: ''
  # Names of alerts to omit.
  disabled: []
  # Settings by alert name: `threshold`, `for`, `severity` and `enabled`. For example, `{RedriveDueLagHigh:
  # {threshold: 600, for: 10m}}`. `docs/metrics.md` lists the alerts with their defaults.
  alerts: {}
  # The same settings for one pipeline, by pipeline name and then by alert name. They override `alerts` and
  # `disabled`. For example, `{orders: {RedriveKeyStopped: {severity: warning}}}`.
  pipelines: {}

# The three Grafana dashboards, as ConfigMaps for Grafana's sidecar. Enable them in only one release per
# Grafana.
dashboards:
  # Create the dashboard ConfigMaps.
  enabled: false
  # Namespace of the ConfigMaps. If empty, the release's namespace is used.
  namespace: ''
  # Labels that Grafana's sidecar selects.
  labels:
    grafana_dashboard: '1'
  # Annotations for the ConfigMaps, for example to set the Grafana folder.
  annotations: {}

# A NetworkPolicy that denies all traffic not listed here. Probes need no rule, because they come from the node.
networkPolicy:
  # Create the NetworkPolicy. Requires `egress.kafka`.
  enabled: false
  # Allowed outgoing traffic. Each value is a list of NetworkPolicy egress rules with `to` and `ports`.
  egress:
    # Egress rules for the Kafka brokers.
    kafka: []
    # Egress rules for the cluster's DNS.
    dns:
      - to:
          - namespaceSelector:
              matchLabels:
                kubernetes.io/metadata.name: kube-system
        ports:
          - port: 53
            protocol: UDP
          - port: 53
            protocol: TCP
    # Egress rules for the OAuth/OIDC providers of the brokers and of `http.oidc`.
    oidc: []
    # Egress rules for the HTTP handlers.
    handler: []
    # Egress rules for the schema registry.
    registry: []
    # Egress rules for the OpenTelemetry collector.
    otlp: []
  # Allowed incoming traffic. Each value is a list of NetworkPolicy peers, as in `from`.
  ingress:
    # Peers that scrape the metrics. Required with `serviceMonitor` or `podMonitor`.
    prometheus: []
    # Peers that select the KEDA operator. Required with `keda`.
    keda: []
    # Other peers that may reach `ports.http`, such as users of the web UI. Add the nodes if your network plugin
    # blocks probes.
    page: []
    # Peers that may reach `ports.admin`.
    admin: []

# How worker pods are spread across nodes and zones. Ignored if `topologySpreadConstraints` is set.
spread:
  # `whenUnsatisfiable` of the constraint for nodes. `none` omits the constraint.
  nodes: ScheduleAnyway
  # `whenUnsatisfiable` of the constraint for zones. `none` omits the constraint.
  zones: ScheduleAnyway

# Topology spread constraints of the worker pods. A constraint without a `labelSelector` selects the worker
# pods.
topologySpreadConstraints: []

# Affinity of the worker pods.
affinity: {}

# Node selector of all pods.
nodeSelector: {}

# Tolerations of all pods.
tolerations: []

# Priority class of all pods.
priorityClassName: ''

# Additional labels for all objects and pods.
commonLabels: {}

# Additional annotations for all objects and pods, including `extraObjects`. An object's own annotations take
# precedence.
commonAnnotations: {}

# Additional labels for all pods.
podLabels: {}

# Additional annotations for all pods.
podAnnotations: {}

# Additional `env` entries for all redrive containers.
extraEnv: []

# Additional `envFrom` entries for all redrive containers. The topics Job waits for the referenced objects.
extraEnvFrom: []

# Additional volumes for all pods. The topics Job waits for the referenced objects.
extraVolumes: []

# Additional volume mounts for all redrive containers.
extraVolumeMounts: []

# Additional containers in the worker pods, such as a handler. They start before all redrive containers and stop
# after them. Give each a `startupProbe`, as in `values-sidecar.yaml`. Requires Kubernetes 1.29.
sidecars: []

# Sidecars that redrive needs to reach Kafka, such as a proxy or a credentials agent. They start first in all
# pods, including the topics Job, the canary and the monitor. Requires Kubernetes 1.29.
kafkaSidecars: []

# Additional Kubernetes objects. Each one is rendered as a Helm template.
extraObjects: []

# Global values of a parent chart. This chart does not use them.
global: {}
