# kubectl create secret generic payments --from-literal=database-url=postgres://user:password@host/database
# kubectl apply --filename kubernetes.yaml
apiVersion: apps/v1
kind: StatefulSet # pods keep their names, and so their shards, through a rolling update
metadata:
  name: payments
spec:
  serviceName: payments
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: payments }
  template:
    metadata:
      labels: { app: payments }
    spec:
      # The pause before SIGTERM (5 s), the drain timeout (10 s), and time to release the leases.
      terminationGracePeriodSeconds: 30
      containers:
        - name: payments
          image: payments:0.1.0
          ports:
            - { name: http, containerPort: 8080 }
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef: { name: payments, key: database-url }
          # The port opens when the database has answered, which the service awaits for a minute.
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /healthz, port: http }
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
          lifecycle:
            preStop: # requests still arrive until every proxy knows that the pod is leaving
              exec: { command: [sleep, "5"] }
          resources: # no limit on the processor: a throttled process renews its leases late
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
---
apiVersion: v1
kind: Service
metadata:
  name: payments
spec:
  selector: { app: payments }
  ports:
    - { name: http, port: 80, targetPort: http }
