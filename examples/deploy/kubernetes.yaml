# A three-node cluster. docs/operate/deployment.md lists what to add for production.
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must resolve each other before they become ready
  selector: {app: quorate}
  ports:
    - {name: member, port: 7000}
    - {name: api, port: 7001}
    - {name: submits, port: 7002}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: quorate}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate
  replicas: 3
  podManagementPolicy: Parallel # the first election needs all initial nodes
  selector: {matchLabels: {app: quorate}}
  template:
    metadata:
      labels: {app: quorate}
    spec:
      terminationGracePeriodSeconds: 75 # --grace-s plus 15 seconds
      containers:
        - name: node
          image: registry.example/shop-quorate:1
          args:
            - --listen=$(POD).quorate:7000
            - --peers=quorate-0.quorate:7000,quorate-1.quorate:7000,quorate-2.quorate:7000
            - --bind=0.0.0.0
            - --submit-port=7002
            - --data-dir=/data/ledger
            - --kafka=kafka:9092
            - --handlers=shop
            - --tls-dir=/certs
            - --api-tls
            - --api-tokens=/tokens/tokens
            - --probes=0.0.0.0:7010
            - --grace-s=60
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          livenessProbe:
            httpGet: {path: /livez, port: 7010}
          readinessProbe:
            httpGet: {path: /readyz, port: 7010}
            periodSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs}
            - {name: tokens, mountPath: /tokens}
      volumes:
        - name: certs
          secret: {secretName: quorate-certs} # ca.crt and the three nodes' files from `quorate certs node`
        - name: tokens
          secret: {secretName: quorate-tokens}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
