"""Nodes that exist only as API objects, in the cluster of cluster.py. The scheduler and the controllers are real."""

import json
import ssl
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
PODS = "namespaces/default/pods"
# The chart values that put a release on these nodes.
POOL = {"nodeSelector": {"pool": "api"}, "tolerations": [{"key": "pool", "operator": "Exists"}]}
READY = [{"type": "Ready", "status": "True"}]
HEARTBEAT_SECONDS = 3


def call(method, path, body=None):
    content = "application/merge-patch+json" if method == "PATCH" else "application/json"
    request = urllib.request.Request(f"https://127.0.0.1:6443/api/v1/{path}", body and json.dumps(body).encode(),
                                     {"Authorization": "Bearer test", "Content-Type": content}, method=method)
    with urllib.request.urlopen(request, context=ssl._create_unverified_context(), timeout=60) as answer:
        return json.load(answer)


def pods(component):
    return call("GET", f"{PODS}?labelSelector=app.kubernetes.io/component={component}")["items"]


def advance(pod):
    """Reports what a kubelet would: a deleted pod is gone, a Job has succeeded, and any other pod is ready."""
    path, identity = f"{PODS}/{pod['metadata']['name']}", {"uid": pod["metadata"]["uid"]}
    if "deletionTimestamp" in pod["metadata"]:
        call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": identity})
    elif pod["status"]["phase"] == "Pending":
        stays = pod["spec"]["restartPolicy"] == "Always"
        status = {"phase": "Running", "conditions": READY} if stays else {"phase": "Succeeded"}
        call("PATCH", f"{path}/status", {"metadata": identity, "status": status})


def send_heartbeat(name):
    """Without heartbeats, the node controller marks the node and its pods as not ready, and later evicts the pods."""
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    call("PATCH", f"nodes/{name}/status", {"status": {"conditions": [READY[0] | {"lastHeartbeatTime": now}]}})


def act_as_kubelets(names, stopped):
    next_heartbeat = 0
    while not stopped.wait(0.3):
        if time.monotonic() >= next_heartbeat:
            next_heartbeat = time.monotonic() + HEARTBEAT_SECONDS
            for name in names:
                send_heartbeat(name)
        for pod in call("GET", PODS)["items"]:
            try:
                if pod["spec"].get("nodeName") in names:
                    advance(pod)
            except urllib.error.HTTPError as error:
                if error.code not in (404, 409):  # A controller has removed or replaced the pod.
                    raise


@contextmanager
def three_nodes():
    """Each node is in a zone of its own."""
    names, stopped = ["api-a", "api-b", "api-c"], threading.Event()
    for name in names:
        call("POST", "nodes", {
            "metadata": {"name": name, "labels": {HOST: name, ZONE: f"zone-{name}"} | POOL["nodeSelector"]},
            "spec": {"taints": [{"key": "pool", "effect": "NoSchedule"}]},
            "status": {"capacity": {"cpu": "8", "memory": "8Gi", "pods": "110"}, "conditions": READY}})
    with ThreadPoolExecutor() as executor:
        kubelets = executor.submit(act_as_kubelets, names, stopped)
        try:
            yield
        finally:
            stopped.set()
            wait([kubelets])  # A heartbeat for a deleted node would fail.
            for name in names:
                call("DELETE", f"nodes/{name}")
            kubelets.result()
