# With this key, the daemons form a cluster and pass packets to each other. The first lb-kube fills
# it in. This is the only Secret that lb-kube can read.
apiVersion: v1
kind: Secret
metadata:
  name: layer4-lb-cluster-key
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lb-kube-cluster-key
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [layer4-lb-cluster-key]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lb-kube-cluster-key
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lb-kube-cluster-key}
subjects: [{kind: ServiceAccount, name: lb-kube}]
