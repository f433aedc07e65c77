"""The chart in a real Kubernetes. Within a story, each check goes on with the release that the one before has left."""

import base64
import json
import socket
import ssl
import subprocess
import time
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from itertools import pairwise

from kazoo.exceptions import NoAuthError

import api_nodes
import manual
import release
import released
from chart import same
from chart_placement import BACKUPS, BY_POD_LABEL, BY_RELEASE, EVERY_SHAPE, apart, flag, spread
from clients import connected, writing
from cluster import Cluster
from common import HERE, REPOSITORY, VERSION, expect, named, run, scratch, servers, until

DOMAIN = "zk-zookeeper-headless.default.svc.cluster.local"
HOSTS = "zk-zookeeper.default.svc.cluster.local"
CHANGE = "helm upgrade zk deploy/chart --reuse-values --wait --wait-for-jobs --timeout 9m"
SASL = "auth.client.enabled=true,auth.client.serverUsers=app,auth.client.clientUser=app,settings.sessionRequireClientSASLAuth=true"
ROLLED = "kubectl rollout status statefulset/zk-zookeeper --timeout=5m"


@cache
def home():
    run(REPOSITORY / "deploy/release/build.py", "--binary", released.binary(released.LAST), "--out", old := scratch(), "image")
    image, cluster, name = release.image(), Cluster(), "docker.io/library/ringkeeper"
    cluster.load(release.only("*.oci.tar", old))
    run("ctr", "-n", "k8s.io", "images", "tag", f"{name}:{VERSION}", f"{name}:{released.LAST}")
    cluster.load(image)
    ((folder := scratch()) / "deploy").symlink_to(REPOSITORY / "deploy")
    return folder


def shell(script, **options):
    return run("bash", "-ec", script, cwd=home(), timeout=600, **options)


def explained(check, begins_story):
    """The cluster ends with the test, so a failure prints what its pods have said."""
    if begins_story:
        clear()
    try:
        return check()
    except Exception:
        print(shell("kubectl get pods; kubectl logs -l app.kubernetes.io/name --all-containers --prefix --ignore-errors --tail 6 || :"))
        raise


def scale(count, **options):
    return shell(f"helm upgrade zk deploy/chart -f values.yaml --set replicaCount={count} --wait --wait-for-jobs", **options)


def upgrade(values, chart="deploy/chart", **options):
    return shell(f"helm upgrade --install zk {chart} --set 'replicaCount=3,{values}' --wait", **options)


def clear():
    shell("""helm list -q | xargs -r helm uninstall --wait
        kubectl delete statefulset,job,pod,pvc,secret,configmap,service,serviceaccount,pdb,networkpolicy -l app.kubernetes.io/name=zookeeper""")


def secrets():
    found = json.loads(shell("kubectl get secret -l app.kubernetes.io/name=zookeeper -o json"))["items"]
    return {it["metadata"]["name"].removeprefix("zk-zookeeper-"): it["data"] for it in found}


def in_pod(command, pod="zk-zookeeper-0", **options):
    return shell(f"kubectl exec {pod} -- {command}", **options)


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
        shell("kubectl delete pvc/data-zk-zookeeper-1 --wait=false; kubectl delete pod/zk-zookeeper-1")
        voters(3)


def a_renewed_secret_is_served():
    shell("""openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=renewed -keyout tls.key -out tls.crt
        kubectl patch secret zk-zookeeper-client-crt -p "data: {tls.crt: $(base64 -w0 tls.crt), tls.key: $(base64 -w0 tls.key)}" """)
    pod = socket.gethostbyname(HOSTS), 3181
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


def each_procedure_of_the_manual_keeps_the_data():
    manual.follow(manual.of_test("kubernetes", __file__)[:2], cwd=home(), timeout=600)
    in_pod("ringkeeper shell create /kept precious")
    steps = manual.of_test("kubernetes-recovery", __file__)
    for step in steps[:-2]:
        manual.follow([step], cwd=home(), timeout=600)
        if step.text.endswith("values.yaml --wait"):
            voters(3)
            expect("precious" in in_pod("ringkeeper shell cat /kept"), "the data is gone")
    shell("helm uninstall zk --wait")
    for n in range(3):
        claim = json.loads(shell(f"kubectl get pvc data-zk-zookeeper-{n} -o json"))
        shell(f"kubectl delete pvc data-zk-zookeeper-{n}; kubectl patch pv {claim['spec']['volumeName']} -p 'spec: {{claimRef: null}}'")
        shell("kubectl create -f-", input=json.dumps(claim | {"metadata": {"name": f"data-copy-zookeeper-{n}"}, "status": {}}))
    with subprocess.Popen("helm install copy deploy/chart -f values.yaml --wait".split(), cwd=home(), stdout=subprocess.DEVNULL) as helm:
        until("three waiting pods", lambda: shell("sleep 1; for n in 0 1 2; do kubectl logs copy-zookeeper-$n || :; done").count("RK2007") == 3)
        manual.follow(steps[-2:], cwd=home(), timeout=600)
    expect(helm.returncode == 0 and "precious" in in_pod("ringkeeper shell cat /kept", "copy-zookeeper-2"), "the copy does not serve")


def last_chart():
    shell(f"rm -rf old; mkdir old; git -C {REPOSITORY} archive {released.COMMITS[released.LAST]} deploy/chart | tar -xC old")
    return "old/deploy/chart"


def a_release_that_requires_sasl_is_upgraded_and_scales():
    upgrade(SASL, last_chart())
    shell(CHANGE)
    expect("terminationGracePeriodSeconds: 70" in shell("helm get manifest zk"), "the grace period is too short")
    voters(3)
    expect("/zookeeper/config" in shell(f"{CHANGE} --set replicaCount=1", fails=True), "a shrink without the permission was not explained")
    voters(3)
    shell(f"{CHANGE} --set settings.superUser=app")
    shell(f"{CHANGE} --set replicaCount=5")
    voters(5)
    shell("helm rollback zk --wait")
    voters(3)
    shell("helm rollback zk --wait --wait-for-jobs")
    voters(5)
    shell(f"{CHANGE} --set replicaCount=3")
    voters(3)
    shell("helm test zk")


def no_rollback_past_a_required_login_loses_the_quorum():
    clear()
    upgrade("replicaCount=1")
    upgrade("")
    voters(3)
    shell(f"{CHANGE} --set replicaCount=2,{SASL}")
    voters(2)
    expect("login is refused" in shell("helm rollback zk 1", fails=True), "a rollback has left a voter without a pod")
    voters(2)


def a_static_ensemble_grows():
    shell(f"{CHANGE} --set scaling.enabled=false")
    expect("peerAddresses" in shell(f"{CHANGE} --set replicaCount=4", fails=True), "a pod that no member admits was not refused")
    shell(rf"{CHANGE} --set 'settings.ringkeeper\.peerAddresses=any'")
    shell(f"{CHANGE} --set replicaCount=4")
    voters(4)
    shell("helm test zk")


def the_last_release_is_upgraded_and_gets_tls():
    upgrade("", last_chart())
    before, tls = secrets(), "tls.quorum.enabled=true,tls.quorum.autoGenerated=true"
    with writing(HOSTS):
        shell("helm upgrade zk deploy/chart --reuse-values --wait")
        expect(secrets() == before, "a Secret has changed")
        expect("tls.quorum.mode=accept" in upgrade(tls, fails=True), "TLS was switched on in one step")
        for mode in "accept", "use", "require":
            upgrade(f"{tls},tls.quorum.mode={mode}")
        expect("RK1508" in shell("helm rollback zk 2", fails=True), "a rollback has skipped the modes")
        shell("helm rollback zk --wait")
        said = upgrade(f"{tls},tickTime=soon", fails=True)
        expect("tickTime" in said, f"a wrong setting was not named: {said}")
        voters(3)


def no_voter_is_left_without_a_pod():
    upgrade("replicaCount=1,scaling.enabled=false")
    upgrade("replicaCount=1")
    expect("RK1508" in shell("helm rollback zk 1", fails=True), "a member was made a standalone server")
    shell("helm rollback zk --wait")
    upgrade("replicaCount=5")
    shell("kubectl scale statefulset/zk-zookeeper --replicas=4")
    until("status to name it", lambda: "has no pod" in in_pod("ringkeeper status || sleep 1"))
    shell("helm rollback zk 2 --wait --force-conflicts")
    voters(1)
    upgrade("replicaCount=5")
    before = secrets()
    shell("helm uninstall zk --wait")
    upgrade("")
    expect("of 3 voters" in in_pod("ringkeeper member list") and secrets() == before, "the members or the Secrets are wrong")


def manifests_keep_their_secrets_and_scale():
    def apply(count):
        values = ("tls.quorum.enabled=true,tls.quorum.autoGenerated=true,"
                  "auth.client.enabled=true,auth.client.serverUsers=app,auth.client.clientUser=app")
        shell(f"helm template zk deploy/chart --set replicaCount={count},{values} | kubectl apply -f-; {ROLLED}")
        voters(count)
        until("the Job to vanish", lambda: "-members-" not in shell("sleep 1; kubectl get jobs"), 200)
        return secrets()

    first = apply(3)
    expect("[zookeeper]" in in_pod("zkCli.sh ls /"), "clientUser is not logged in")
    expect(all(apply(count) == first for count in (3, 5, 3, 5, 3, 1)), "a Secret has changed")


def manifests_install_with_a_required_login_that_they_cannot_see():
    clear()
    shell("kubectl create configmap required --from-literal ZOO_CFG_sessionRequireClientSASLAuth=true")
    values = "replicaCount=3,extraEnvVarsCM=required,auth.client.enabled=true,auth.client.serverUsers=app"
    shell(f"helm template zk deploy/chart --skip-tests --set {values} | kubectl apply -f-; {ROLLED}")
    until("all Jobs to succeed", lambda: all(" Complete " in line for line in shell("sleep 1; kubectl get jobs --no-headers").splitlines()), 200)


def rules(name):
    """The flag for rules that allow everything but the subtree of this name."""
    return f"""--set-json 'access.subtrees={{"/{name}": []}}'"""


def forbidden(number):
    """Which of these subtrees a pod refuses to a client without a login."""
    with connected(shell(f"kubectl get pod zk-zookeeper-{number} -o jsonpath={{.status.podIP}}")) as client:
        def refuses(name):
            try:
                client.create(f"/{name}/", sequence=True, makepath=True)
            except NoAuthError:
                return True
            return False
        return [name for name in ("first", "second", "trial", "retrial") if refuses(name)]


def after_a_restart(number):
    pod = f"pod/zk-zookeeper-{number}"
    shell(f"kubectl delete {pod}; kubectl wait --for=create {pod}; kubectl wait --for=condition=Ready {pod} --timeout=2m")
    return forbidden(number)


def files_of_rules():
    return sorted(base64.b64decode(data["access.toml"]).decode().split('"')[1] for name, data in secrets().items() if name.startswith("access"))


def a_pod_keeps_the_rules_of_its_revision():
    values = "--set replicaCount=3,stopDelaySeconds=1 --wait --wait-for-jobs"
    change, trial = f"helm upgrade zk deploy/chart {values}", "--set access.mode=report,rollingUpdatePartition=2"
    shell(f"helm install zk {last_chart()} {values} {rules('first')}")
    # The old pods are first those of the last release, and then those of this chart.
    for enforced, revision in ("first", 1), ("second", 5):
        if revision > 1:
            shell(f"{change} {rules(enforced)}; {ROLLED}")
        shell(f"{change} {trial} {rules('trial')}; {change} {trial} {rules('retrial')}; {ROLLED}")
        same((after_a_restart(0), [enforced]), (forbidden(2), []))
        shell(f"helm rollback zk {revision} --wait; {ROLLED}")
        same(([forbidden(number) for number in range(3)], [[enforced]] * 3))
    shell(f"{change} {rules('second')}")
    same((files_of_rules(), ["/second"]))
    # A rollback restores a deleted Secret. Its partition leaves two pods with rules that its own manifest may not have.
    shell(f"{change} {rules('first')}; {ROLLED}; helm rollback zk 6 --wait; {ROLLED}")
    same((after_a_restart(0), ["first"]), (forbidden(2), []))


def rendered_pods_keep_their_rules_and_unused_ones_are_deleted():
    def apply(name, values=""):
        flags = f"--no-hooks --set replicaCount=2,stopDelaySeconds=0,revisionHistoryLimit=0{values} {rules(name)}"
        shell(f"helm template zk deploy/chart {flags} | kubectl apply -f-; {ROLLED}")

    clear()
    apply("first")
    for name in "trial", "retrial":
        apply(name, values=",access.mode=report,rollingUpdatePartition=1")
    until("the first trial's revision to go", lambda: len(shell("sleep 1; kubectl get controllerrevisions -o name").split()) == 2)
    manual.follow(manual.of_test("kubernetes", __file__)[-1:], cwd=home())
    same((files_of_rules(), ["/first", "/retrial"]), (after_a_restart(0), ["first"]), (forbidden(1), []))


def none_is_lost_in_ten_rollouts_and_ten_evictions():
    upgrade("")
    command = [*servers.JAVA_CLIENT, "-cp", servers.classpath("apache39"), HERE / "LockHolders.java", f"{HOSTS}:2181", "25"]
    with ExitStack() as stack:
        clients, states = [stack.enter_context(connected(HOSTS, 10)) for _ in range(25)], [[] for _ in range(25)]
        java = stack.enter_context(subprocess.Popen(command, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
        for number, client in enumerate(clients):
            client.Lock(f"/locks/kazoo-{number}").acquire()
            client.add_listener(lambda state, seen=states[number]: seen.append((time.time(), state)))
        expect("holding\n" in java.stdout, "Curator has no locks")
        before = in_pod("ringkeeper shell find /locks")
        for number in range(10):
            shell(f"kubectl rollout restart statefulset/zk-zookeeper; {ROLLED}")
            shell(f"kubectl drain node --pod-selector=apps.kubernetes.io/pod-index={number % 3}; kubectl uncordon node; {ROLLED}")
        after = in_pod("ringkeeper shell find /locks")
        changed, curator = set(before.split()) ^ set(after.split()), java.communicate()[0]
        absences = [(end - at, at) for seen in states for (at, state), (end, _) in pairwise(seen) if state == "SUSPENDED"]
        (longest, at), lost = max(absences), sum(state == "LOST" for seen in states for _, state in seen)
        summary = f"kazoo was away {len(absences)} times, at most {longest:.1f} s ({time.ctime(at)}), and lost {lost}; Curator {curator.strip()}"
        expect(not changed and not lost and "lost 0\n" in curator, f"a lock was lost: {summary}; changed znodes: {changed}")
        return summary


@contextmanager
def on_three_nodes(values):
    """Yields the flag for a release with these values on nodes that run no containers."""
    home()
    with api_nodes.three_nodes():
        try:
            yield flag(api_nodes.POOL | {"persistence": {"enabled": False}} | values)
        except Exception:
            print(shell("kubectl get pods -o wide; kubectl get events --field-selector reason=FailedScheduling | tail"))
            raise
        finally:
            clear()


def placed(command, members=3):
    """Runs a command of Helm. Each Job must finish, and each member must have a node of its own."""
    shell(f"helm {command} --wait --wait-for-jobs --timeout 2m; {ROLLED}")
    until(f"{members} members", lambda: len(api_nodes.pods("zookeeper")) == members)
    nodes = {it["spec"]["nodeName"] for it in api_nodes.pods("zookeeper")}
    expect(len(nodes) == members, f"the members share {nodes}")


def is_repelled(component):
    return "anti-affinity rules" in str([it["status"] for it in api_nodes.pods(component)])


def every_pod_fits_beside_members_that_stay_apart():
    with on_three_nodes(apart(*EVERY_SHAPE) | spread(BY_POD_LABEL, BY_RELEASE) | BACKUPS) as values:
        placed(f"install zk deploy/chart {values}")
        placed(f"upgrade zk deploy/chart {values} --set tickTime=1000")
        placed(f"upgrade zk deploy/chart {values} --set replicaCount=2", 2)
        placed("rollback zk")
        shell("""helm test zk --timeout 1m; kubectl create job now --from cronjob/zk-zookeeper-backups
            kubectl wait --for=condition=Complete job/now; kubectl scale statefulset/zk-zookeeper --replicas=4""")
        until("a fourth member to be refused", lambda: is_repelled("zookeeper"))


def chart_with_unchanged_rules():
    """Stands in for Bitnami's chart, whose members get the user's rules as they are."""
    shell("""rm -rf plain; cp -r deploy/chart plain
        sed -i s/ringkeeper.memberPlacement/ringkeeper.givenPlacement/ plain/templates/statefulset.yaml""")
    return "plain"


def members_that_repel_the_jobs_are_upgraded():
    for rules, count in ([BY_POD_LABEL], 3), ([BY_RELEASE], 3), (EVERY_SHAPE, 2):
        with on_three_nodes(apart(*rules)) as values:
            shell(f"helm install zk {chart_with_unchanged_rules()} {values} --no-hooks")
            # That chart's Job can take a member's node. The scheduler would retry that member only after five minutes.
            shell(f"kubectl delete job --all --cascade=foreground; kubectl delete pod --field-selector spec.nodeName=; {ROLLED}")
            placed(f"upgrade zk deploy/chart --reuse-values --set replicaCount={count},backup.schedule=@yearly", count)
            placed("upgrade zk deploy/chart --reuse-values --set replicaCount=3")
            expect("nodeName" not in shell("helm get hooks zk"), "the hooks still bypass the scheduler")


def rendered_jobs_fit_once_the_members_are_replaced():
    with on_three_nodes(apart(BY_POD_LABEL)) as values:
        shell(f"helm template zk {chart_with_unchanged_rules()} {values} --no-hooks | kubectl apply -f-; {ROLLED}")
        for part in "--show-only templates/statefulset.yaml", "":
            shell(f"helm template zk deploy/chart {values} {part} | kubectl apply -f-; {ROLLED}")
        # If the old members were scheduled first, their Jobs are stuck. The scheduler retries those only every five minutes.
        until("all Jobs to succeed", lambda: all(" Complete " in it for it in shell("sleep 1; kubectl get jobs --no-headers").splitlines()),
              seconds=420)


def a_real_kubelet_runs_the_check_beside_an_old_member():
    values = flag(apart(BY_RELEASE | {"topologyKey": api_nodes.HOST}) | {"replicaCount": 1})
    placed(f"install zk {chart_with_unchanged_rules()} {values}", 1)
    said = shell(f"helm upgrade zk deploy/chart {values} --set tickTime=soon --timeout 2m", fails=True)
    expect("tickTime" in said, f"a wrong setting was not named: {said}")
    placed(f"upgrade zk deploy/chart {values}", 1)
    shell("helm test zk")


STORIES = {
    "basics": [installed_rolled_and_scaled_as_the_manual_says, a_volume_is_replaced, a_renewed_secret_is_served, to_none_to_one_and_back,
               the_plain_manifests_serve],
    "recovery": [each_procedure_of_the_manual_keeps_the_data],
    "changes": [the_last_release_is_upgraded_and_gets_tls],
    "logins": [a_release_that_requires_sasl_is_upgraded_and_scales, a_static_ensemble_grows],
    "rollbacks": [no_voter_is_left_without_a_pod, no_rollback_past_a_required_login_loses_the_quorum],
    "rendered": [manifests_keep_their_secrets_and_scale, manifests_install_with_a_required_login_that_they_cannot_see],
    "access": [a_pod_keeps_the_rules_of_its_revision, rendered_pods_keep_their_rules_and_unused_ones_are_deleted],
    "locks": [none_is_lost_in_ten_rollouts_and_ten_evictions],
    "placement": [every_pod_fits_beside_members_that_stay_apart, members_that_repel_the_jobs_are_upgraded,
                  rendered_jobs_fit_once_the_members_are_replaced, a_real_kubelet_runs_the_check_beside_an_old_member],
}


def checks():
    for story, steps in STORIES.items():
        yield from ((f"{story}, {name}", partial(explained, check, check is steps[0])) for name, check in named(*steps))
