# SPDX-License-Identifier: MIT
"""Makes a host a Kubernetes cluster of one node: control plane, kubelet, containerd and CoreDNS."""
import secrets
import shutil

from host import IMAGE
from lbtest.extras import extra
from lbtest.net import LB_ADDR
from lbtest.process import BUILD

ADDRESS = LB_ADDR[4]
PEM, ACCESS = "/etc/kubernetes/tls.pem", "/etc/kubernetes/access"

# The host's cgroup has no controllers, so nothing enforces the resources of pods.
CONTAINERD = """version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/web:1"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [ADDRESS], "clusterDomain": "cluster.local",
    "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "failSwapOn": False,
    "localStorageCapacityIsolation": False,
}
NETWORK = {"cniVersion": "1.0.0", "name": "pods", "plugins": [
    {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.81.2.0/24",
                             "routes": [{"dst": "0.0.0.0/0"}]}}]}
# The time to live is that of kubeadm.
COREDNS = f"cluster.local {{\n kubernetes {{\n  kubeconfig {ACCESS} test\n  ttl 30\n }}\n}}\n"


def load_images(host, image_root):
    """Builds our image, and `web:1` for backends, which by default sleeps as a pod's sandbox."""
    host.build_image(image_root)
    for program in (BUILD / "lb-demo-backend", "/bin/sleep"):
        shutil.copy(program, host.folder / "image")
    host.write("/mnt/image/Dockerfile", "FROM layer4-lb\nCOPY lb-demo-backend sleep /usr/bin/\n"
               'ENTRYPOINT ["sleep", "infinity"]\n')
    host.sh(f"""docker build -t web:1 /mnt/image; docker tag layer4-lb layer4-lb:next
        docker save {IMAGE} layer4-lb:next web:1 | ctr -n k8s.io images import -
        systemctl stop docker.socket docker""")


def configure(host, pem):
    token = secrets.token_hex()
    host.write(PEM, pem)
    host.write("/etc/kubernetes/tokens", f"{token},test,test,system:masters\n")
    host.write(ACCESS, {
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "users": [{"name": "test", "user": {"token": token}}],
        "clusters": [{"name": "test", "cluster": {"server": "https://127.0.0.1:6443",
                                                  "certificate-authority": PEM}}]})
    host.sh(f"install -D {ACCESS} ~/.kube/config")
    host.write("/etc/containerd/config.toml", CONTAINERD)
    host.write("/etc/cni/net.d/pods.conflist", NETWORK)
    host.write("/etc/kubernetes/kubelet.yaml", KUBELET)
    host.write("/etc/kubernetes/Corefile", COREDNS)
    # The kubelet insists on the kernel's log and on these global settings. It gets plain files.
    host.sh("""ln -s null /dev/kmsg; cd /proc/sys
        for key in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_*}; do
            copy=$(mktemp); cat $key >$copy; mount --bind $copy $key; done""")
    for name in ("kubernetes", "kubectl", "coredns"):
        host.sh(f"ln -sf /opt/{extra(name).name}/bin/* /usr/local/bin/")


def start(host, image_root, pem):
    def service(program, options):
        host.sh(f"systemd-run --unit=test-{program} {program} {options}")

    configure(host, pem)
    service("etcd", "--data-dir=/run/etcd")
    service("kube-apiserver", f"""--etcd-servers=http://127.0.0.1:2379 \
        --advertise-address={ADDRESS} --service-cluster-ip-range=10.81.3.0/24 \
        --token-auth-file=/etc/kubernetes/tokens --tls-{{cert,private-key}}-file={PEM} \
        --service-account-{{,signing-}}key-file={PEM} --service-account-issuer=test""")
    load_images(host, image_root)
    host.wait("kubectl get --raw /readyz")
    service("kubelet", f"--kubeconfig={ACCESS} --config=/etc/kubernetes/kubelet.yaml "
            f"--node-ip={ADDRESS}")
    for program in ("kube-controller-manager", "kube-scheduler"):
        service(program, f"--kubeconfig={ACCESS} --leader-elect=false")
    service("coredns", "-conf /etc/kubernetes/Corefile")
    host.wait("kubectl wait --for=condition=Ready node/host; kubectl get serviceaccount default")
