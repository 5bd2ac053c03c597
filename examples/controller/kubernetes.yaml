# Build the image (see the Dockerfile) and make it available to your cluster. Then:
#   kubectl apply --filename kubernetes.yaml
#   kubectl get lease    # shows the leader, which takes 30 s on the first deployment
#   kubectl create configmap demo --from-literal=a=1
#   kubectl label configmap demo example.com/count=
#   kubectl describe configmap demo
apiVersion: v1
kind: ServiceAccount
metadata:
  name: key-counter
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: key-counter
rules:
  - apiGroups: [coordination.k8s.io] # for Coordinator
    resources: [leases]
    verbs: [get, list, watch, create, update, delete]
  - apiGroups: [""] # for the reconciler
    resources: [configmaps]
    verbs: [list, watch, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: key-counter
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: key-counter }
subjects:
  - { kind: ServiceAccount, name: key-counter }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: key-counter
spec:
  replicas: 2
  selector:
    matchLabels: { app: key-counter }
  template:
    metadata:
      labels: { app: key-counter }
    spec:
      serviceAccountName: key-counter
      containers:
        - name: controller
          image: key-counter:0.1.0
          resources: # no CPU limit, because throttling delays lease renewals
            requests: { cpu: 50m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
