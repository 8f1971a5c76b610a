# Values for the chart: three voters, and three workers with the handlers of shop.py.
image: registry.example/shop:1
kafka:
  brokers: [kafka:9092]
workers:
  shop:
    image: registry.example/shop:1
    handlers: [shop]
    replicas: 3
    resources: {limits: {cpu: 1, memory: 2Gi}}
    args: [--worker-memory-mb=400] # at most a fifth of the memory limit
