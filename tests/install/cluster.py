"""A real Kubernetes of one node, in this test's namespaces: etcd, the control plane, kubelet, containerd, and dnsmasq for the names of pods.

It has no kube-proxy and enforces no network policy.
"""

import atexit
import json
import os
import shutil
import signal
import subprocess
import threading
from pathlib import Path

from common import NotRun, need_own_machine, run, scratch, until
from podman import podman

NODE = "10.77.0.1"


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
        for number in range(16):
            self.add_volume(f"volume{number}")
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
        run("sh", "-ec", f"ip link add pods type bridge; ip address add {NODE}/24 dev pods; ip link set pods up")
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
                   "--service-cluster-ip-range=10.78.0.0/24 --kubelet-preferred-address-types=InternalIP")
        until("the API server", lambda: succeeds("curl", "-kf", "-HAuthorization: Bearer test", "https://127.0.0.1:6443/readyz"), 200)
        for program in "kube-controller-manager", "kube-scheduler":
            self.spawn(f"{program} --kubeconfig=access --leader-elect=false --secure-port=0")

    def start_node(self):
        self.file("pods.conflist", {"cniVersion": "0.4.0", "name": "pods", "plugins": [
            {"type": "bridge", "bridge": "pods", "ipam": {"type": "host-local", "subnet": "10.77.0.0/24", "gateway": NODE}}]})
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

    def load(self, archive):
        run("ctr", "-n", "k8s.io", "images", "import", archive)

    def start_names(self):
        """Serves the names that the DNS of a cluster gives to the ready endpoints of headless services."""
        server = self.spawn(f"dnsmasq -d -C/dev/null --no-resolv --no-hosts --local=/#/ -z -a{NODE} --addn-hosts={self.file('hosts', '')}")
        run("mount", "--bind", self.file("resolver", f"nameserver {NODE}\n"), "/etc/resolv.conf")
        changes = subprocess.Popen(["kubectl", "get", "--raw", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?watch=1&"
                                    "labelSelector=service.kubernetes.io/headless"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)

        def follow():
            lines = {}
            for change in map(json.loads, changes.stdout):
                about, endpoints = change["object"]["metadata"], change["type"] != "DELETED" and change["object"]["endpoints"]
                domain = about["labels"]["kubernetes.io/service-name"] + ".default.svc.cluster.local"
                lines[about["name"]] = "".join(f"{it['addresses'][0]} {it['hostname']}.{domain} {domain}\n"
                                               for it in endpoints or [] if it["conditions"]["ready"])
                self.file("hosts.new", "".join(lines.values())).rename(self.folder / "hosts")
                server.send_signal(signal.SIGHUP)

        threading.Thread(target=follow, daemon=True).start()

    def add_volume(self, name):
        (self.folder / name).mkdir()
        here = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}
        run("kubectl", "create", "--validate=false", "-f-", input=json.dumps({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {"capacity": {"storage": "8Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(self.folder / name)},
                     "nodeAffinity": {"required": here}}}))
