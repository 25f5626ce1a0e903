# The lower levels of pod security forbid hostNetwork, hostPath and the capabilities for BPF.
apiVersion: v1
kind: Namespace
metadata:
  name: layer4-lb
  labels: {pod-security.kubernetes.io/enforce: privileged}
