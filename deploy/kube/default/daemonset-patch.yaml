# What this folder changes in ../nodes/daemonset.yaml. The first init container is lb-kube.
- op: add
  path: /spec/template/spec/initContainers/0/envFrom
  value: [{configMapRef: {name: layer4-lb-defaults}}, {configMapRef: {name: layer4-lb-settings}}]
- op: replace
  path: /spec/template/spec/initContainers/0/args
  value:
    - --node=$(NODE)
    - --address=$(ADDRESSES)
    - --namespace=$(NAMESPACE)
    - --credentials=/etc/lb-kube
    - --pool=$(POOL)
    - --default-class=$(DEFAULT_CLASS)
    - --use-excluded-nodes=$(USE_EXCLUDED_NODES)
    - --listen-port=$(LISTEN_PORT)
    - --cluster-port=$(CLUSTER_PORT)
    - --cluster-secret=layer4-lb-cluster-key
    - --cluster-key=/run/lb-kube/cluster.key
    - --announcer=/run/lb-announce

# lb-kube sets addresses, routes, firewall rules and the settings of ARP. It gets the capability
# from its program file.
- op: add
  path: /spec/template/spec/initContainers/0/securityContext/capabilities/add
  value: [NET_ADMIN]
- op: replace
  path: /spec/template/spec/initContainers/0/securityContext/allowPrivilegeEscalation
  value: true

# A second sidecar runs keepalived or BIRD.
- op: add
  path: /spec/template/spec/initContainers/-
  value:
    name: lb-announce
    restartPolicy: Always
    command: [/usr/bin/lb-announce]
    args:
      - --address=$(ADDRESSES)
      - --interface=$(INTERFACE)
      - --peers=$(BGP_PEERS)
      - --as=$(BGP_AS)
      - --include=$(BGP_INCLUDE)
      - --bgp-port=$(BGP_PORT)
    envFrom: [{configMapRef: {name: layer4-lb-defaults}}, {configMapRef: {name: layer4-lb-settings}}]
    env:
      - {name: ADDRESSES, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}
    terminationMessagePolicy: FallbackToLogsOnError
    securityContext:
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: true
      capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW]}
    readinessProbe:
      exec: {command: [/usr/bin/lb-announce, --ready]}
      periodSeconds: 2
    resources:
      requests: {cpu: 20m, memory: 32Mi}
      limits: {memory: 256Mi}
    volumeMounts:
      - {name: run, mountPath: /run}
- op: copy
  from: /spec/template/spec/containers/0/image
  path: /spec/template/spec/initContainers/1/image
# The probe of lb-announce also fails while the daemon is not ready.
- op: remove
  path: /spec/template/spec/containers/0/readinessProbe
