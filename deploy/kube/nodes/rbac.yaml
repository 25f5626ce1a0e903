# All that lb-kube may do. It can read no Secret or pod, and can change no Service's spec.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lb-kube
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lb-kube
rules:
  - {apiGroups: [""], resources: [services], verbs: [list, watch]}
  - {apiGroups: [""], resources: [services/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  # For the label exclude-from-external-load-balancers.
  - {apiGroups: [""], resources: [nodes], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: lb-kube
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: lb-kube}
subjects: [{kind: ServiceAccount, name: lb-kube}]
---
# Through Leases, the pods find each other and choose the one that writes the status of Services.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lb-kube
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lb-kube
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lb-kube}
subjects: [{kind: ServiceAccount, name: lb-kube}]
