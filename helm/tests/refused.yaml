# Each key is an expected Helm error. Its value holds the arguments of `text` in render.py that cause the error.
"additional properties 'replicaCount'": {values: {replicaCount: 3}}
"at '/keda': additional properties 'enable'": {values: {keda: {enable: true}}}
"at '/networkPolicy/egress/kafka/0': additional properties 'port'": {values: {networkPolicy: {egress: {kafka: [{port: 9092}]}}}}
"at '/networkPolicy/egress/kafka/0': minProperties": {values: {networkPolicy: {egress: {kafka: [{}]}}}}
"at '/resources': additional properties 'limit'": {values: {resources: {limit: {}}}}
"at '/secrets/env/A': missing property 'key'": {values: {secrets: {env: {A: {name: a}}}}}
"at '/replicas': got string, want integer": {values: {replicas: "3"}}
"at '/topology': got object, want string": {values: {topology: {app: shop}}}
"at '/image/tag': got number, want string": {values: {image: {tag: 1.1}}}
"at '/image/digest'": {values: {image: {digest: latest}}}
"at '/keda/minReplicas'": {values: {keda: {minReplicas: 0}}}
"at '/log/format'": {values: {log: {format: yaml}}}
"topology: a value is required": {values: {topology: ""}}
"topology: Helm cannot parse it as TOML: toml: line": {values: {topology: "edition = 2\napp = 'shop'\n[pipeline.orders\nsource = 1\n"}}
"topology: `edition = 2` is required; hint: in a new file, write `edition = 2`": {values: {topology: "[pipeline.a]\nsource = 'a'"}}
"a running deployment must first follow the upgrade step": {values: {topology: "edition = 1\n[pipeline.a]\nsource = 'a'"}}
"topology: this version of the chart reads only edition 2": {values: {topology: "edition = 3\n[pipeline.a]\nsource = 'a'"}}
"topologyOverrides.http: expected a table": {values: {topologyOverrides: {http: x}}}
"topologyOverrides.defaults: expected a table": {values: {topologyOverrides: {defaults: false}}}
"topologyOverrides.pipeline: expected a table": {values: {topologyOverrides: {pipeline: [{name: orders}]}}}
"topologyOverrides.pipeline.orders: expected a table": {values: {topologyOverrides: {pipeline: {orders: ""}}}}
"topologyOverrides.pipeline.orders.workers: expected a table": {values: {topologyOverrides: {pipeline: {orders: {workers: 4}}}}}
"topologyOverrides.pipeline.\"orders.retry.tiers\": expected a table": {values: {topologyOverrides: {pipeline: {orders.retry.tiers: [1s]}}}}
"topology: `http` must be a table": {values: {topology: "edition = 2\nhttp = ':9400'\n[pipeline.a]\nsource = 'a'"}}
"topology: `defaults.workers` must be a table": {values: {topology: "edition = 2\ndefaults.workers = 4\n[pipeline.a]\nsource = 'a'"}}
"topology: `pipeline.source` must be a table": {values: {topology: "edition = 2\n[pipeline]\nsource = 'a'"}}
"topology: `pipeline` must be a table": {values: {topology: "edition = 2\n[[pipeline]]\nsource = 'a'", topologyOverrides: {app: shop}}}
"topology: no `[pipeline.NAME]` table": {values: {topology: "edition = 2\napp = 'shop'"}}
"ports.http: port 9400 is not reachable": {values: {topology: "edition = 2\nhttp.listen = '127.0.0.1:9400'\n[pipeline.a]\nsource = 'a'"}}
"`http.listen` in the topology is `localhost:9400`": {values: {topology: "edition = 2\nhttp.listen = 'localhost:9400'\n[pipeline.a]\nsource = 'a'"}}
"`pipeline.b.workers.drain` in the topology is not a duration": {values: {topology: "edition = 2\n[pipeline.b]\nworkers.drain = '1mo 5s'"}}
"ports.admin: port 9401 is not reachable": {values: {ports: {admin: 9401}}}
"staticMembership: `defaults.workers`": {values: {staticMembership: true, topology: "edition = 2\ndefaults.workers.drain = '1s'\n[pipeline.a]\nsource = 'a'"}}
"terminationGracePeriodSeconds: 44 is less": {values: {terminationGracePeriodSeconds: 44}}
"terminationGracePeriodSeconds: 29 is less than `drain` plus `transaction-timeout` in the topology (30 s)": {values: {terminationGracePeriodSeconds: 29, topology: "edition = '2'\n[pipeline.a]\nworkers.drain = '20s'"}}
"terminationGracePeriodSeconds: `pipeline.a.workers.drain`": {values: {topology: "edition = 2\n[pipeline.a]\nworkers.drain.env = 'DRAIN'"}}
"terminationGracePeriodSeconds: `pipeline.a.handler.http.timeout`": {values: {topology: "edition = 2\n[pipeline.a]\nhandler.http.timeout.env = 'TIMEOUT'"}}
"terminationGracePeriodSeconds: 65 is less": {values: {terminationGracePeriodSeconds: 65, topology: "edition = 2\n[pipeline.a]\nhandler.http.timeout = '2m'"}}
"hpa.enabled: cannot be combined": {values: {hpa: {enabled: true}, keda: {enabled: true}}}
"hpa.minReplicas: 7 is greater": {values: {hpa: {enabled: true, minReplicas: 7}}}
"keda.pipelines: the topology has no pipeline `order`": {values: {keda: {enabled: true, pipelines: [order]}}}
"podMonitor.enabled: cannot be combined": {values: {podMonitor: {enabled: true}, serviceMonitor: {enabled: true}}}
"prometheusRule.disabled: unknown alert `Lag`": {values: {prometheusRule: {enabled: true, disabled: [Lag]}}}
"prometheusRule.alerts: unknown alert `Lag`": {values: {prometheusRule: {enabled: true, alerts: {Lag: {for: 1m}}}}}
"prometheusRule.alerts.RedriveBlocked.threshold: this alert has no threshold": {values: {prometheusRule: {enabled: true, alerts: {RedriveBlocked: {threshold: 1}}}}}
"prometheusRule.pipelines: the topology has no pipeline `order`": {values: {prometheusRule: {enabled: true, pipelines: {order: {}}}}}
"prometheusRule.pipelines.orders: unknown alert `Lag`": {values: {prometheusRule: {enabled: true, pipelines: {orders: {Lag: {for: 1m}}}}}}
"`RedriveMetricsGone` is not an alert of one pipeline": {values: {prometheusRule: {enabled: true, pipelines: {orders: {RedriveMetricsGone: {for: 1m}}}}}}
"/prometheusRule/alerts/RedriveBlocked/for": {values: {prometheusRule: {alerts: {RedriveBlocked: {for: 5 minutes}}}}}
"/prometheusRule/alerts/RedriveDueLagHigh/threshold": {values: {prometheusRule: {alerts: {RedriveDueLagHigh: {threshold: 5m}}}}}
"/prometheusRule/pipelines/orders/RedriveBlocked": {values: {prometheusRule: {pipelines: {orders: {RedriveBlocked: {duration: 1m}}}}}}
"networkPolicy.egress.kafka: no rule is set": {values: {networkPolicy: {enabled: true}}}
"networkPolicy.ingress.keda": {values: {keda: {enabled: true}, networkPolicy: &open {enabled: true, egress: {kafka: [{ports: [{port: 9092}]}]}}}}
"networkPolicy.ingress.prometheus": {values: {podMonitor: {enabled: true}, networkPolicy: *open}}
"extraEnv: REDRIVE_INSTANCE would give": {values: {extraEnv: [{name: REDRIVE_INSTANCE, value: 1}]}}
"kubeVersion: >=1.28.0-0": {kubernetes: 1.27.0}
"sidecars: Kubernetes 1.29 or later is required": {kubernetes: 1.28.0, values: {sidecars: [{name: handler}]}}
"kafkaSidecars: Kubernetes 1.29 or later is required": {kubernetes: 1.28.0, values: {kafkaSidecars: [{name: proxy}]}}
"ingress.host: a value is required": {values: {ingress: {enabled: true}}}
"ingress.port: the admin port needs a login": {values: {ingress: &ingress {enabled: true, host: a}, ports: {admin: 9401}, topologyOverrides: {http: {admin-listen: ":9401"}}}}
"ingress.port: the Service has no admin port": {values: {ingress: *ingress, topologyOverrides: {http: {tokens_file: /tokens}}}}
"networkPolicy.ingress.page: no peer is set": {values: {ingress: {enabled: true, host: a, port: http}, networkPolicy: *open}}
"`http.listen` in the topology is `:8000`": {values: {topologyOverrides: {http: {listen: ":8000"}}}}
"topologyOverrides.kafka.bootstrap[0]: the list item is empty": {sets: ["topologyOverrides.kafka.bootstrap[1]=a:9092"]}
"topologyOverrides.a.b: Helm rounds a number of this size": {values: {topologyOverrides: {a: {b: -9007199254740993}}}}
# Without its only key, this rule would allow all traffic.
"at '/networkPolicy/egress/kafka/0/to': got null": {values: {networkPolicy: {egress: {kafka: [{to: null}]}}}}
"extraObjects[1]: invalid YAML": {values: {extraObjects: ["# nothing", secret.yaml]}}
"extraObjects[0]: invalid YAML": {values: {commonAnnotations: {a: b}, extraObjects: ["a: ["]}}
