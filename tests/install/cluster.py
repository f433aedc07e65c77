"""A real Kubernetes of one node, in this test's namespaces: etcd, the control plane, kubelet, containerd, kube-proxy and CoreDNS.

Names are cached for 30 s. Packets to a pod that has gone are dropped. No network policy is enforced.
"""

import atexit
import json
import os
import shutil
import subprocess
from pathlib import Path

from common import NotRun, need_own_machine, run, scratch, until
from podman import podman

NODE, PODS = "10.76.0.1", "10.77.0.0/16"


def succeeds(*words):
    return subprocess.run(words, capture_output=True).returncode == 0


class Cluster:
    def __init__(self):
        need_own_machine()
        if not shutil.which("kubelet"):
            raise NotRun("there is no kubelet")
        self.folder = scratch()
        self.prepare_host()
        self.start_control_plane()
        self.start_node()
        self.start_names()
        run("kubectl", "create", "--validate=false", "-f-", input="".join(self.volume(f"volume{number}") for number in range(60)))
        run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        run("kubectl", "wait", "--for=condition=Ready", "node/node", "--timeout=200s")

    def file(self, name, content):
        (path := self.folder / name).write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    def spawn(self, command):
        words = command.split()
        with open(self.folder / f"{words[0]}.log", "w") as log:
            process = subprocess.Popen(words, stdout=log, stderr=log, cwd=self.folder)
        atexit.register(process.kill)
        return process

    def prepare_host(self):
        run("sh", "-ec", f"ip link add nowhere type bridge; ip link set nowhere arp off up; ip address add {NODE}/14 dev nowhere")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        for path in "/var/lib", "/var/log", "/opt":
            run("mount", "-t", "tmpfs", "tmpfs", path)
        run("mount", "--make-rshared", "/")
        # The kubelet would change these for the whole machine. It gets files to write to.
        for name in ("vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys",
                     "kernel/keys/root_maxbytes"):
            if (path := Path("/proc/sys", name)).exists():
                run("mount", "--bind", self.file(path.name, "0"), path)

    def start_control_plane(self):
        run("openssl", "genrsa", "-out", self.folder / "accounts.key")
        self.file("tokens", "test,admin,admin,system:masters\n")
        os.environ["KUBECONFIG"] = str(self.file("access", {
            "apiVersion": "v1", "kind": "Config", "current-context": "it", "users": [{"name": "it", "user": {"token": "test"}}],
            "clusters": [{"name": "it", "cluster": {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": True}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}]}))
        os.environ["KUBECACHEDIR"] = str(self.folder / "cache")
        self.spawn("etcd --data-dir=/var/lib/etcd")
        self.spawn(f"kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address={NODE} --cert-dir=. --token-auth-file=tokens "
                   "--service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key --service-account-issuer=test "
                   "--authorization-mode=RBAC --service-cluster-ip-range=10.78.0.0/24 --kubelet-preferred-address-types=InternalIP")
        until("the API server", lambda: succeeds("curl", "-kf", "-HAuthorization: Bearer test", "https://127.0.0.1:6443/readyz"), 200)
        for program in "kube-controller-manager --root-ca-file=apiserver.crt --node-monitor-grace-period=10m", "kube-scheduler":
            self.spawn(f"{program} --kubeconfig=access --leader-elect=false --secure-port=0")

    def start_node(self):
        self.file("pods.conflist", {"cniVersion": "0.4.0", "name": "pods", "plugins": [
            {"type": "ptp", "ipam": {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}}]})
        self.file("containerd.toml", f'''version = 2
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "localhost/pause:1"
            restrict_oom_score_adj = true
            disable_apparmor = true
            cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{self.folder}"}}''')
        self.spawn("containerd --config containerd.toml")
        until("containerd", lambda: succeeds("ctr", "version"))
        run("tar", "-chf", self.folder / "pause.tar", "-C/usr/bin", "catatonit")
        podman("import", '--change=ENTRYPOINT ["/catatonit", "-P"]', self.folder / "pause.tar", "localhost/pause:1")
        podman("save", "-o", self.folder / "pause.image", "localhost/pause:1")
        self.load(self.folder / "pause.image")
        self.file("kubelet.yaml", {
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "clusterDNS": [NODE], "clusterDomain": "cluster.local",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"},
            "resolvConf": "", "failSwapOn": False, "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "oomScoreAdj": 0, "syncFrequency": "5s",
            "makeIPTablesUtilChains": False, "localStorageCapacityIsolation": False, "evictionHard": {"memory.available": "1Mi"}})
        self.spawn(f"kubelet --config=kubelet.yaml --kubeconfig=access --hostname-override=node --node-ip={NODE}")
        run("kubectl", "wait", "--for=create", "node/node", "--timeout=90s")
        # With zeros it leaves the machine's settings alone.
        zeros = "oom-score-adj", "conntrack-max-per-core", "conntrack-tcp-timeout-established", "conntrack-tcp-timeout-close-wait"
        self.spawn("kube-proxy --kubeconfig=access --hostname-override=node --proxy-mode=nftables " + " ".join(f"--{it}=0" for it in zeros))

    def load(self, archive):
        run("ctr", "-n", "k8s.io", "images", "import", archive)

    def start_names(self):
        self.file("Corefile", f""". {{
            bind {NODE}
            cache 30
            kubernetes cluster.local in-addr.arpa {{
                kubeconfig {self.folder}/access it
                ttl 30
            }}
        }}""")
        self.spawn("coredns -conf Corefile")
        run("mount", "--bind", self.file("resolver", f"nameserver {NODE}\n"), "/etc/resolv.conf")

    def volume(self, name):
        (self.folder / name).mkdir()
        here = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}
        return json.dumps({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {"capacity": {"storage": "8Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(self.folder / name)},
                     "nodeAffinity": {"required": here}}})
