# Gives each Service an address from a pool, and announces it: see docs/guide/kubernetes.md. The
# image's name is in ../nodes/kustomization.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: layer4-lb
resources: [../nodes, cluster-key.yaml]
configMapGenerator:
  - {name: layer4-lb-kube, behavior: replace, files: [lb.yaml]}
  - {name: layer4-lb-defaults, envs: [defaults.env]}
  # You write this file. It needs the line POOL=, and may change any line of defaults.env.
  - {name: layer4-lb-settings, envs: [settings.env]}
patches:
  - path: daemonset-patch.yaml
    target: {kind: DaemonSet, name: layer4-lb-kube}
