# SPDX-License-Identifier: MIT
apiVersion: v1
kind: Namespace
metadata: {name: layer4-lb}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: lb-kube-outside}
automountServiceAccountToken: false
---
# Kubernetes fills in `token` and `ca.crt`. The token does not expire.
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: lb-kube-outside
  annotations: {kubernetes.io/service-account.name: lb-kube-outside}
