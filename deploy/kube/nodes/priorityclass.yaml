# The priority of the pods of daemonset.yaml: above pods without a priority class, and below those
# of Kubernetes itself. It is not system-node-critical, because many clusters allow that only in
# kube-system.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: layer4-lb-kube
value: 1000000
description: load balancers, whose nodes' clients depend on them
