apiVersion: v1
data:
  app: shop
  topology.toml: |
    # A minimal topology: POST each record of `orders` to an HTTP handler, and retry failures after 5s, 1m and 10m.

    edition = 2
    app     = "shop"

    [kafka]
    bootstrap = ["localhost:9092"]

    [pipeline.orders]
    source = "orders"
    start  = "latest"

    [pipeline.orders.handler.http]
    url = "http://localhost:8080/orders"

    [pipeline.orders.retry]
    tiers = ["5s", "1m", "10m"]
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive
  namespace: sales
---
apiVersion: v1
data:
  topology.toml: |
    # A minimal topology: POST each record of `orders` to an HTTP handler, and retry failures after 5s, 1m and 10m.

    edition = 2
    app     = "shop"

    [kafka]
    bootstrap = ["localhost:9092"]

    [pipeline.orders]
    source = "orders"
    start  = "latest"

    [pipeline.orders.handler.http]
    url = "http://localhost:8080/orders"

    [pipeline.orders.retry]
    tiers = ["5s", "1m", "10m"]
kind: ConfigMap
metadata:
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: '-1'
  labels:
    app.kubernetes.io/component: topics
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive-topics
  namespace: sales
---
apiVersion: batch/v1
kind: Job
metadata:
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
  labels:
    app.kubernetes.io/component: topics
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive-topics
  namespace: sales
spec:
  activeDeadlineSeconds: 280
  backoffLimit: 3
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes:
          containerName: topics
          operator: In
          values:
            - 2
        onPodConditions: []
  template:
    metadata:
      labels:
        app.kubernetes.io/component: topics
        app.kubernetes.io/instance: shop
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: redrive
        app.kubernetes.io/version: 0.7.0
        helm.sh/chart: redrive-0.7.0
    spec:
      automountServiceAccountToken: false
      containers:
        - args:
            - topics
            - apply
          env:
            - name: REDRIVE_CHECK_STARTUP
              value: 'true'
            - name: REDRIVE_DEPLOYED_APP
              valueFrom:
                configMapKeyRef:
                  key: app
                  name: shop-redrive
                  optional: true
            - name: REDRIVE_LOG_FORMAT
              value: json
            - name: REDRIVE_LOG_LEVEL
              value: info
            - name: REDRIVE_TOPOLOGY
              value: /etc/redrive/topology/topology.toml
          image: redrive:0.7.0
          imagePullPolicy: IfNotPresent
          name: topics
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            readOnlyRootFilesystem: true
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - mountPath: /etc/redrive/topology
              name: topology
              readOnly: true
      enableServiceLinks: false
      restartPolicy: Never
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: shop-redrive-topics
      volumes:
        - configMap:
            name: shop-redrive-topics
          name: topology
  ttlSecondsAfterFinished: 86400
---
apiVersion: v1
kind: Pod
metadata:
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
  labels:
    app.kubernetes.io/component: canary
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive-canary
  namespace: sales
spec:
  automountServiceAccountToken: false
  containers:
    - args:
        - canary
        - --timeout
        - 55s
      env:
        - name: REDRIVE_LOG_FORMAT
          value: json
        - name: REDRIVE_LOG_LEVEL
          value: info
        - name: REDRIVE_TOPOLOGY
          value: /etc/redrive/topology/topology.toml
      image: redrive:0.7.0
      imagePullPolicy: IfNotPresent
      name: canary
      resources:
        limits:
          memory: 256Mi
        requests:
          cpu: 50m
          memory: 64Mi
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
            - ALL
        readOnlyRootFilesystem: true
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - mountPath: /etc/redrive/topology
          name: topology
          readOnly: true
  enableServiceLinks: false
  restartPolicy: Never
  securityContext:
    fsGroup: 65532
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  serviceAccountName: shop-redrive
  volumes:
    - configMap:
        name: shop-redrive
      name: topology
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive
  namespace: sales
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: worker
      app.kubernetes.io/instance: shop
      app.kubernetes.io/name: redrive
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive
  namespace: sales
spec:
  ports:
    - name: http
      port: 9400
      targetPort: http
  selector:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: shop
    app.kubernetes.io/name: redrive
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: headless
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive-headless
  namespace: sales
spec:
  clusterIP: None
  ports:
    - name: http
      port: 9400
      targetPort: http
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: shop
    app.kubernetes.io/name: redrive
---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive
  namespace: sales
---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-weight: '-1'
  labels:
    app.kubernetes.io/component: topics
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive-topics
  namespace: sales
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: worker
    app.kubernetes.io/instance: shop
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: redrive
    app.kubernetes.io/version: 0.7.0
    helm.sh/chart: redrive-0.7.0
  name: shop-redrive
  namespace: sales
spec:
  minReadySeconds: 5
  podManagementPolicy: Parallel
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: worker
      app.kubernetes.io/instance: shop
      app.kubernetes.io/name: redrive
  serviceName: shop-redrive-headless
  template:
    metadata:
      annotations:
        checksum/topology: 4070bd8e0e96d8a332ac712a453743b93ff902ee03a9c5acd5f7b1c63f81702d
        kubectl.kubernetes.io/default-container: redrive
        redrive/topology: |
          # A minimal topology: POST each record of `orders` to an HTTP handler, and retry failures after 5s, 1m and 10m.

          edition = 2
          app     = "shop"

          [kafka]
          bootstrap = ["localhost:9092"]

          [pipeline.orders]
          source = "orders"
          start  = "latest"

          [pipeline.orders.handler.http]
          url = "http://localhost:8080/orders"

          [pipeline.orders.retry]
          tiers = ["5s", "1m", "10m"]
      labels:
        app.kubernetes.io/component: worker
        app.kubernetes.io/instance: shop
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: redrive
        app.kubernetes.io/version: 0.7.0
        helm.sh/chart: redrive-0.7.0
    spec:
      automountServiceAccountToken: false
      containers:
        - args:
            - run
          env:
            - name: REDRIVE_INSTANCE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: REDRIVE_LOG_FORMAT
              value: json
            - name: REDRIVE_LOG_LEVEL
              value: info
            - name: REDRIVE_TOPOLOGY
              value: /etc/redrive/topology/topology.toml
          image: redrive:0.7.0
          imagePullPolicy: IfNotPresent
          livenessProbe:
            failureThreshold: 3
            httpGet:
              path: /live
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
          name: redrive
          ports:
            - containerPort: 9400
              name: http
          readinessProbe:
            failureThreshold: 2
            httpGet:
              path: /ready
              port: http
            periodSeconds: 3
            successThreshold: 3
            timeoutSeconds: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            readOnlyRootFilesystem: true
          startupProbe:
            failureThreshold: 60
            httpGet:
              path: /live
              port: http
            periodSeconds: 1
            timeoutSeconds: 3
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - mountPath: /etc/redrive/topology
              name: topology
              readOnly: true
      enableServiceLinks: false
      initContainers:
        - args:
            - check
          env:
            - name: REDRIVE_LOG_FORMAT
              value: json
            - name: REDRIVE_LOG_LEVEL
              value: info
            - name: REDRIVE_TOPOLOGY
              value: /etc/redrive/topology/topology.toml
          image: redrive:0.7.0
          imagePullPolicy: IfNotPresent
          name: check
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            readOnlyRootFilesystem: true
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - mountPath: /etc/redrive/topology
              name: topology
              readOnly: true
        - args:
            - topics
            - plan
            - --before-run
          env:
            - name: REDRIVE_LOG_FORMAT
              value: json
            - name: REDRIVE_LOG_LEVEL
              value: info
            - name: REDRIVE_TOPOLOGY
              value: /etc/redrive/topology/topology.toml
          image: redrive:0.7.0
          imagePullPolicy: IfNotPresent
          name: topics
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
            readOnlyRootFilesystem: true
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - mountPath: /etc/redrive/topology
              name: topology
              readOnly: true
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: shop-redrive
      terminationGracePeriodSeconds: 65
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/component: worker
              app.kubernetes.io/instance: shop
              app.kubernetes.io/name: redrive
          maxSkew: 1
          nodeTaintsPolicy: Honor
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
        - labelSelector:
            matchLabels:
              app.kubernetes.io/component: worker
              app.kubernetes.io/instance: shop
              app.kubernetes.io/name: redrive
          maxSkew: 1
          nodeTaintsPolicy: Honor
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      volumes:
        - downwardAPI:
            items:
              - fieldRef:
                  fieldPath: metadata.annotations['redrive/topology']
                path: topology.toml
          name: topology
  updateStrategy:
    type: RollingUpdate
