# SPDX-License-Identifier: MIT
"""Makes hosts a Kubernetes cluster with both address families, RBAC, containerd and kube-proxy."""
import secrets
import shutil

from host import IMAGE, LESS_GC
from lbtest.extras import extra
from lbtest.net import LB_ADDR
from lbtest.process import BUILD

ADDRESS = LB_ADDR[4]
CERT, KEY, ACCESS = "/etc/kubernetes/ca.crt", "/etc/kubernetes/tls.key", "/etc/kubernetes/access"
PODS, SERVICES = "10.81.16.0/20,fd81:16::/32", "10.81.3.0/24,fd81:3::/112"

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
# The time to live is that of kubeadm.
COREDNS = f"cluster.local {{\n kubernetes {{\n  kubeconfig {ACCESS} test\n  ttl 30\n }}\n}}\n"


def name(number):
    return f"node-{number}"


def addresses(number):
    return {4: f"10.81.0.{number}", 6: f"fd81::{number}"}


def pod_networks(number):
    return {4: f"10.81.{16 + number}.0/24", 6: f"fd81:16:{number}::/64"}


def service(host, program, options):
    """Starts the unit test-<program>, which a test may stop and start again."""
    words = host.sh(f"echo $(command -v {program}) {options}")
    host.write(f"/etc/systemd/system/test-{program}.service",
               f"[Service]\nEnvironment={LESS_GC}\nExecStart={words}\n")
    host.sh(f"systemctl start test-{program}")


def build_images(host, image_root):
    """Builds our image, and `web:1` for backends, which by default sleeps as a pod's sandbox."""
    host.build_image(image_root)
    for program in (BUILD / "lb-demo-backend", "/bin/sleep"):
        shutil.copy(program, host.folder / "image")
    host.write("/mnt/image/Dockerfile", "FROM layer4-lb\nCOPY lb-demo-backend sleep /usr/bin/\n"
               'ENTRYPOINT ["sleep", "infinity"]\n')
    # Docker leaves a firewall that forwards nothing.
    host.sh(f"""docker build -t web:1 /mnt/image; docker tag layer4-lb layer4-lb:next
        docker save -o /mnt/images.tar {IMAGE} layer4-lb:next web:1
        systemctl stop docker.socket docker; nft flush ruleset; ip link del docker0""")


def make_credentials(host):
    """The tests and the programs of Kubernetes may do everything. RBAC limits the pods."""
    token = secrets.token_hex()
    host.write("/etc/kubernetes/tokens", f"{token},test,test,system:masters\n")
    host.sh(f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api \
        -keyout {KEY} -out {CERT} -addext subjectAltName=IP:{ADDRESS},IP:10.81.3.1""")
    host.write(ACCESS, {
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "users": [{"name": "test", "user": {"token": token}}],
        "clusters": [{"name": "test", "cluster": {"server": f"https://{ADDRESS}:6443",
                                                  "certificate-authority": CERT}}]})


def configure(host, number):
    host.sh(f"""install -D {ACCESS} ~/.kube/config; hostname {name(number)}
        sysctl net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1""")
    host.write("/etc/containerd/config.toml", CONTAINERD)
    host.write("/etc/cni/net.d/pods.conflist", {"cniVersion": "1.0.0", "name": "pods", "plugins": [
        {"type": "ptp", "ipam": {
            "type": "host-local", "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}],
            "ranges": [[{"subnet": subnet}] for subnet in pod_networks(number).values()]}}]})
    host.write("/etc/kubernetes/kubelet.yaml", KUBELET)
    # The kubelet insists on the kernel's log and on these global settings. It gets plain files.
    host.sh("""ln -s null /dev/kmsg; cd /proc/sys
        for key in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_*}; do
            copy=$(mktemp); cat $key >$copy; mount --bind $copy $key; done""")
    for package in ("kubernetes", "kubectl", "coredns"):
        host.sh(f"ln -sf /opt/{extra(package).name}/bin/* /usr/local/bin/")


def start_node(host, number):
    host.sh("systemctl start containerd; ctr -n k8s.io images import /mnt/images.tar")
    service(host, "kubelet", f"--kubeconfig={ACCESS} --config=/etc/kubernetes/kubelet.yaml "
            f"--node-ip={','.join(addresses(number).values())}")
    host.wait(f"kubectl wait --for=condition=Ready node/{name(number)}")
    # The size of the conntrack table is a setting of the whole machine.
    service(host, "kube-proxy", f"--kubeconfig={ACCESS} --conntrack-max-per-core=0 "
            f"--cluster-cidr={PODS}")


def start(host, image_root):
    """Makes <host> the control plane and node 1. Cluster addresses need a default route there."""
    make_credentials(host)
    configure(host, 1)
    service(host, "etcd", "--data-dir=/run/etcd")
    service(host, "kube-apiserver", f"""--etcd-servers=http://127.0.0.1:2379 \
        --advertise-address={ADDRESS} --service-cluster-ip-range={SERVICES} \
        --authorization-mode=RBAC --token-auth-file=/etc/kubernetes/tokens \
        --tls-cert-file={CERT} --tls-private-key-file={KEY} \
        --service-account-key-file={CERT} --service-account-signing-key-file={KEY} \
        --service-account-issuer=test --kubelet-preferred-address-types=InternalIP""")
    build_images(host, image_root)
    host.wait("kubectl get --raw /readyz")
    common = f"--kubeconfig={ACCESS} --leader-elect=false"
    service(host, "kube-controller-manager", f"{common} --root-ca-file={CERT}")
    service(host, "kube-scheduler", common)
    start_node(host, 1)
    host.wait("kubectl get serviceaccount default")


def join(host, first):
    """Makes <host> node 2 of the cluster of <first>."""
    for path in (ACCESS, CERT):
        host.write(path, first.sh(f"cat {path}"))
    (host.folder / "images.tar").hardlink_to(first.folder / "images.tar")
    configure(host, 2)
    for here, there in ((first, 2), (host, 1)):
        for family, network in pod_networks(there).items():
            here.sh(f"ip route add {network} via {addresses(there)[family]}")
    start_node(host, 2)


def start_dns(host):
    host.write("/etc/kubernetes/Corefile", COREDNS)
    service(host, "coredns", "-conf /etc/kubernetes/Corefile")
