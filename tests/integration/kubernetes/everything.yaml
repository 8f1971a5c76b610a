# Values that turn on every optional part of the chart, except for Strimzi.
image: registry.example/quorate:1
imagePullSecrets: [{name: registry}]
kafka:
  brokers: [k1:9093, k2:9093]
  secrets: [login]
  properties: {security.protocol: SASL_SSL, sasl.password.file: /etc/quorate/kafka/login/password, fetch.max.bytes: 52428800}
voters:
  count: 5
  requireZones: true
  storageClass: fast
  celeryApp: shop
  annotations: {example.com/team: shop}
  pod:
    securityContext: {runAsUser: 1000, runAsGroup: ""}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: tasks, operator: Exists}]}]}
workers:
  shop: {image: registry.example/shop:1, handlers: [shop, billing], replicas: 0}
  gpu:
    image: registry.example/models:7
    celeryApp: models
    celeryQueues: [gpu, celery]
    args: [--slots=1]
    resources: {limits: {cpu: 4, memory: 16Gi, nvidia.com/gpu: 1}}
    pod: {volumes: [{name: models, persistentVolumeClaim: {claimName: models}}]}
    container:
      env: [{name: MODEL, value: large}, {name: XDG_CACHE_HOME, value: /models}]
      volumeMounts: [{name: models, mountPath: /models}]
    autoscaling: {prometheus: "http://prometheus:9090", handlers: 'models\..*@gpu', min: 0, fallback: 1, max: 20}
  celery:
    image: registry.example/shop:1
    celeryWorker: shop.celery:app
    celeryQueues: [celery, mail.eu]
    args: [--concurrency=4]
    autoscaling: {prometheus: "http://prometheus:9090", max: 20}
tls: {issuerRef: {name: shop-ca, kind: Issuer}}
backup: {claim: backups}
monitoring: {enabled: true, labels: {release: prometheus}}
ingress: {host: tasks.example.com, className: public, tlsSecret: tasks, annotations: {example.com/backend-protocol: HTTPS}}
networkPolicy: {enabled: true, clients: [{namespaceSelector: {matchLabels: {team: shop}}}]}
