# What a pool adds to ../nodes/daemonset.yaml. The init container is lb-kube.
- op: add
  path: /spec/template/spec/initContainers/0/envFrom
  value: [{configMapRef: {name: layer4-lb-pool}}]
- op: add
  path: /spec/template/spec/initContainers/0/args/-
  value: --pool=$(POOL)
# The nodes that attract clients are those on which you run keepalived or BIRD.
- op: add
  path: /spec/template/spec/initContainers/0/args/-
  value: --use-excluded-nodes

# lb-kube sets addresses, routes and firewall rules. It gets the capability from its program file.
- op: add
  path: /spec/template/spec/initContainers/0/securityContext/capabilities/add
  value: [NET_ADMIN]
- op: replace
  path: /spec/template/spec/initContainers/0/securityContext/allowPrivilegeEscalation
  value: true

# With this key, the daemons form a cluster and pass packets to each other.
- op: add
  path: /spec/template/spec/initContainers/0/args/-
  value: --cluster-key=/etc/layer4-lb-cluster/cluster.key
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value: {name: cluster, mountPath: /etc/layer4-lb-cluster, readOnly: true}
- op: add
  path: /spec/template/spec/volumes/-
  value: {name: cluster, secret: {secretName: layer4-lb-cluster, defaultMode: 288}}  # octal 0440
- op: add
  path: /spec/template/spec/securityContext/fsGroup
  value: 64747
