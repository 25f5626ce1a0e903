# A pod on each node, in the node's network. lb-kube writes the rules, and the daemon serves them.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: layer4-lb-kube
  labels: {app.kubernetes.io/name: layer4-lb-kube}
spec:
  # On each node, the new pod serves before the old one is told to stop. So no client is refused.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  selector:
    matchLabels: {app.kubernetes.io/name: layer4-lb-kube}
  template:
    metadata:
      labels: {app.kubernetes.io/name: layer4-lb-kube}
      annotations: {kubectl.kubernetes.io/default-container: layer4-lb}
    spec:
      hostNetwork: true
      serviceAccountName: lb-kube
      # Only lb-kube gets the token, through the volume `credentials`.
      automountServiceAccountToken: false
      priorityClassName: layer4-lb-kube
      # Pods also run on tainted nodes. Add to the nodeSelector to choose the nodes.
      nodeSelector: {kubernetes.io/os: linux}
      tolerations:
        - operator: Exists
      # Longer than preStop, shutdown_delay_ms and timeouts.drain_ms, after which lb-kube cleans up.
      terminationGracePeriodSeconds: 70
      securityContext:
        runAsNonRoot: true
        # No other program on the nodes may run as this user: lb-kube tells the daemon's sockets
        # from those of other programs by their owner.
        runAsUser: 64747
        runAsGroup: 64747
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # A sidecar: it starts before the daemon, and ends after it.
        - name: lb-kube
          restartPolicy: Always
          image: layer4-lb
          command: [/usr/bin/lb-kube]
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - --node=$(NODE)
            - --address=$(ADDRESSES)
            - --namespace=$(NAMESPACE)
            - --credentials=/etc/lb-kube
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: ADDRESSES, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # The daemon starts only when the rules are complete. While the API server is away, a new
          # pod waits here, and the old one goes on serving.
          startupProbe:
            exec: {command: [/usr/bin/lb-kube, --ready]}
            periodSeconds: 1
            failureThreshold: 86400
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: config, mountPath: /etc/layer4-lb, readOnly: true}
            - {name: run, mountPath: /run}
            - {name: credentials, mountPath: /etc/lb-kube, readOnly: true}
      containers:
        - name: layer4-lb
          image: layer4-lb
          # With --share-listeners, the next pod on this node takes over before this one ends.
          args: [--config, /etc/layer4-lb/lb.yaml, --share-listeners]
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            readOnlyRootFilesystem: true
            # With `false`, the kernel would ignore the capabilities of the daemon's program file.
            allowPrivilegeEscalation: true
            capabilities:
              drop: [ALL]
              # The daemon drops CHOWN once it owns the folder for its pins.
              add: [BPF, NET_ADMIN, PERFMON, NET_BIND_SERVICE, CHOWN]
          # A deleted pod stays ready while the next one starts, so no address is withdrawn.
          lifecycle:
            preStop: {sleep: {seconds: 10}}
          # During an update, two pods share the node's ports. So there must be no `ports`, and the
          # probes cannot use HTTP.
          startupProbe:
            exec: {command: [/usr/bin/lbctl, ready]}
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            exec: {command: [/usr/bin/lbctl, alive]}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            exec: {command: [/usr/bin/lbctl, ready]}
            periodSeconds: 2
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: config, mountPath: /etc/layer4-lb, readOnly: true}
            - {name: run, mountPath: /run}
            - {name: pins, mountPath: /run/layer4-lb.bpf}
      volumes:
        - name: config
          configMap: {name: layer4-lb-kube}
        # For the rules, the admin socket and the table of UDP flows.
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 128Mi}
        # BPF pins, through which flows outlive a pod. Pods that share this folder take over from
        # each other, so a second installation on the same nodes needs another one.
        - name: pins
          hostPath: {path: /sys/fs/bpf/layer4-lb_kube, type: DirectoryOrCreate}
        - name: credentials
          projected:
            sources:
              # The kubelet renews the token before it expires, and lb-kube reads it anew.
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
