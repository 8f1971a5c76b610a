# docs/operate/kubernetes.md explains these values, and values.schema.json checks them.

# Required: the voters' image, which needs only Quorate. The updater and the backups use it too.
image: ""
imagePullSecrets: []

kafka:
  brokers: [] # required, such as [kafka-bootstrap.kafka:9092]
  prefix: "" # of the topics; by default NAMESPACE.NAME, where NAME is the name of the StatefulSet
  secrets: [] # names of Secrets, each mounted in the voters at /etc/quorate/kafka/NAME
  properties: {} # client properties, such as sasl.password.file: /etc/quorate/kafka/NAME/password

# How long running tasks may continue when the worker or voter that runs them stops. Kubernetes requires a limit. A pod
# stops as soon as its tasks have finished.
graceSeconds: 3600
resultTtlSeconds: 86400

voters:
  count: 3 # 1, 3, 5 or 7; each needs a machine of its own
  shrink: false # allows a lower count once, after `quorate member remove`
  requireZones: false # leave a voter pending instead of spreading unevenly over zones
  scaleGuard: true # a cluster-scoped policy that refuses to scale below the count
  storage: 10Gi # this and the class cannot be changed by an upgrade
  storageClass: ""
  # The rest is as for a group of workers. With handlers here, a new image restarts the voters.
  handlers: []
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}

# Groups of workers by name. Each becomes a Deployment.
workers: {}
#  shop:
#    image: registry.example/shop:1       # required
#    handlers: [shop]                     # or celeryApp: shop, with celeryQueues: [celery, gpu]
#    # celeryWorker: shop                 # instead runs `celery --app=shop worker`, with celeryQueues and args
#    replicas: 3
#    # api, the default: the API's addresses and a token file with the role `worker`.
#    # workers-listen: the workers' port and its token, which gives no access to the API.
#    connect: api
#    resources: {limits: {cpu: 2, memory: 2Gi}}
#    args: [--slots=8, --worker-memory-mb=400]
#    annotations: {}                      # of the pods
#    # Further fields of the pod's spec and of the container. List items are appended, or replace those with the same
#    # name. A map's keys are set, or removed by "": pod: {securityContext: {runAsUser: ""}}
#    pod: {nodeSelector: {pool: tasks}}
#    container: {envFrom: [{secretRef: {name: shop}}]}
#    # With KEDA and `monitoring`, in place of replicas: one worker for each workSeconds of work of these handlers.
#    # Without `handlers`, all tasks in the celeryQueues count.
#    # With min: 0, add fallback: 1, the least number of workers while Prometheus fails (KEDA 2.19 or later).
#    autoscaling: {prometheus: "http://prometheus.monitoring:9090", handlers: "resize|transcode", min: 1, max: 20, workSeconds: 60}

# Helm generates the certificate and the tokens, unless you name their source.
tls:
  secret: "" # with ca.crt, tls.crt and tls.key
  issuerRef: {} # of cert-manager, such as {name: shop-ca, kind: Issuer}
tokens:
  secret: "" # with operate, submit, read, workers and tokens, and with worker if a group connects to the API

backup:
  claim: "" # an existing PersistentVolumeClaim; enables backups
  schedule: "17 * * * *"
  keep: 48

monitoring: # a PodMonitor and the alerts, for the Prometheus Operator
  enabled: false
  labels: {} # by which your Prometheus selects them

ingress: # for the web UI and the HTTP API
  host: "" # enables it
  className: ""
  tlsSecret: ""
  annotations: {} # must make the controller connect with HTTPS

networkPolicy:
  enabled: false
  clients: [] # the peers that may reach the API and the web UI, including Prometheus and the ingress controller

strimzi: # KafkaTopics, and a KafkaUser named NAMESPACE-NAME
  cluster: "" # the name of the Kafka resource; enables them
  namespace: "" # that Strimzi watches; by default the release's
  replicas: 3
  authentication: scram-sha-512 # or tls; "" creates no user
  acls: true # false unless the Kafka resource has an authorization that manages ACLs, such as type: simple
