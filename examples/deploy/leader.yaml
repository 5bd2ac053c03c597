# A Service that routes to the one pod that is running the program.
#
# kubectl create secret generic primary --from-literal=url=postgres://user:password@host/database
# kubectl apply --filename leader.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: primary
spec:
  replicas: 2
  # Standbys are never ready, so a rollout must not wait for them. For the same reason,
  # `kubectl rollout status` never completes.
  strategy:
    rollingUpdate: { maxUnavailable: 100% }
  selector:
    matchLabels: { app: primary }
  template:
    metadata:
      labels: { app: primary }
    spec:
      containers:
        - name: primary
          image: primary:0.1.0
          command: [coordinator, exec, --elect=primary]
          args: ["--listen=0.0.0.0:9466", --wait-for-store=5m, --, ./server]
          env:
            - name: COORDINATOR_URL
              valueFrom:
                secretKeyRef: { name: primary, key: url }
          ports:
            - { name: http, containerPort: 8080 }
            - { name: probes, containerPort: 9466 }
          livenessProbe:
            httpGet: { path: /healthz, port: probes }
          readinessProbe:
            httpGet: { path: /leader, port: probes }
            periodSeconds: 1
            failureThreshold: 1
---
apiVersion: v1
kind: Service
metadata:
  name: primary
spec:
  selector: { app: primary }
  ports:
    - { name: http, port: 80, targetPort: http }
