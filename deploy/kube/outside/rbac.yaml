# SPDX-License-Identifier: MIT
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: lb-kube-outside}
rules:
  - {apiGroups: [""], resources: [services], verbs: [list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [""], resources: [services/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  # Only --node-ports needs this rule.
  - {apiGroups: [""], resources: [nodes], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: lb-kube-outside}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: lb-kube-outside}
subjects: [{kind: ServiceAccount, name: lb-kube-outside}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: lb-kube-outside}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: lb-kube-outside}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: lb-kube-outside}
subjects: [{kind: ServiceAccount, name: lb-kube-outside}]
