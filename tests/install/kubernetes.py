"""The chart in a real Kubernetes. Each check goes on with the release that the one before has left."""

import socket
import ssl
from functools import cache

import manual
import release
from clients import connected, writing
from cluster import Cluster
from common import REPOSITORY, expect, named, run, scratch, until

DOMAIN = "zk-zookeeper-headless.default.svc.cluster.local"
HOSTS = ",".join(f"zk-zookeeper-{n}.{DOMAIN}" for n in range(3))


@cache
def home():
    image = release.image()
    Cluster().load(image)
    ((folder := scratch()) / "deploy").symlink_to(REPOSITORY / "deploy")
    return folder


def shell(script, **options):
    return run("bash", "-ec", script, cwd=home(), timeout=600, **options)


def scale(count, **options):
    return shell(f"helm upgrade zk deploy/chart -f values.yaml --set replicaCount={count} --wait --wait-for-jobs", **options)


def voters(count, pod="zk-zookeeper-0"):
    until(f"{count} voters", lambda: f"{count} of {count} voters" in shell(f"sleep 1; kubectl exec {pod} -- ringkeeper member list || true"))


def installed_rolled_and_scaled_as_the_manual_says():
    steps = manual.of_test("kubernetes", __file__)
    manual.follow(steps[:3], cwd=home(), timeout=600)
    with writing(HOSTS) as written:
        manual.follow(steps[3:], cwd=home(), timeout=600)
    return f"{len(written)} writes and the session kept"


def a_volume_is_replaced():
    home()
    with writing(HOSTS):
        shell("kubectl delete pvc/data-zk-zookeeper-1 pod/zk-zookeeper-1")
        voters(3)


def a_renewed_secret_is_served():
    shell("""openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=renewed -keyout tls.key -out tls.crt
        kubectl patch secret zk-zookeeper-client-crt -p "data: {tls.crt: $(base64 -w0 tls.crt), tls.key: $(base64 -w0 tls.key)}" """)
    pod = socket.gethostbyname(f"zk-zookeeper-0.{DOMAIN}"), 3181
    until("the new certificate", lambda: ssl.get_server_certificate(pod) == (home() / "tls.crt").read_text())


def to_none_to_one_and_back():
    home()
    with connected(HOSTS) as client:
        client.create("/kept")
    scale(0)
    shell("kubectl wait --for=delete pod -l app.kubernetes.io/component=zookeeper --timeout=90s")
    expect("set replicaCount=3 first" in scale(1, fails=True), "one of three members was started")
    for version, count in enumerate([3, 1, 3]):
        scale(count)
        voters(count)
        with connected(f"zk-zookeeper-{count - 1}.{DOMAIN}") as client:
            client.set("/kept", b"", version)
    shell("helm uninstall zk --wait")


def the_plain_manifests_serve():
    shell("kubectl apply --validate=strict -f deploy/kubernetes.yaml; kubectl rollout status statefulset/zookeeper")
    voters(3, "zookeeper-0")
    shell("kubectl delete --cascade=foreground -f deploy/kubernetes.yaml")


def checks():
    return named(installed_rolled_and_scaled_as_the_manual_says, a_volume_is_replaced, a_renewed_secret_is_served, to_none_to_one_and_back,
                 the_plain_manifests_serve)
