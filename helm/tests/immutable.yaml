# The immutable fields of the release `shop`, as clusters have them. An upgrade that changes one is refused: this is never made anew.
StatefulSet/shop-redrive:
  selector:
    matchLabels:
      app.kubernetes.io/name: redrive
      app.kubernetes.io/instance: shop
      app.kubernetes.io/component: worker
  serviceName: shop-redrive-headless
  podManagementPolicy: Parallel
  volumeClaimTemplates: null
  revisionHistoryLimit: null
Service/shop-redrive: {clusterIP: null, ipFamilies: null}
Service/shop-redrive-headless: {clusterIP: None, ipFamilies: null}
