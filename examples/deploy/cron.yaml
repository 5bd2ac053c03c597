# kubectl create secret generic jobs --from-literal=url=postgres://user:password@host/database
# kubectl apply --filename cron.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: jobs
data:
  crontab: |
    # coordinator: name=hello
    */5 * * * *  echo hello
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: jobs
spec:
  replicas: 2
  selector:
    matchLabels: { app: jobs }
  template:
    metadata:
      labels: { app: jobs }
    spec:
      # More than --drain-timeout plus --kill-after.
      terminationGracePeriodSeconds: 660
      containers:
        - name: cron
          image: jobs:0.1.0
          command: [coordinator, cron, /etc/coordinator/crontab]
          args: [--watch, "--listen=0.0.0.0:9466", --wait-for-store=5m, --drain-timeout=10m, --kill-after=30s]
          env:
            - name: COORDINATOR_URL
              valueFrom:
                secretKeyRef: { name: jobs, key: url }
            # Give each application its own group. A running fleet that named none is in `default`.
            - { name: COORDINATOR_GROUP, value: jobs }
          ports:
            - { name: probes, containerPort: 9466 }
          livenessProbe:
            httpGet: { path: /healthz, port: probes }
          # A rollout continues only once the new pod has joined the fleet.
          readinessProbe:
            httpGet: { path: /readyz, port: probes }
          volumeMounts:
            # Don't use subPath, because such a file never changes.
            - { name: crontab, mountPath: /etc/coordinator }
      volumes:
        - name: crontab
          configMap: { name: jobs }
