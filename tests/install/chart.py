"""The chart without a cluster: linted, rendered, and held against the schemas of Kubernetes.

$RINGKEEPER_VALUES may name a folder with further values files, for example those of projects that used Bitnami's chart.
"""

import base64
import os
import re
import shutil
from functools import partial
from pathlib import Path

import kubernetes_validate
import yaml

from api_server import cluster_with
from common import HERE, REPOSITORY, VERSION, expect, named, run, scratch, servers

CHART = REPOSITORY / "deploy/chart"


def rendered(*flags):
    """The objects, by their kind and the end of their name."""
    objects = filter(None, yaml.safe_load_all(run("helm", "template", "zk", CHART, *flags)))
    return {it["kind"] + it["metadata"]["name"].removeprefix("zk-zookeeper"): it for it in objects}


def valid(file):
    run("helm", "lint", "--strict", CHART, "-f", file)
    objects = [it for it in rendered("-f", file).values() if not it["apiVersion"].startswith("monitoring.coreos.com")]
    for it in objects:
        kubernetes_validate.validate(it, "1.33", strict=True)
    return f"{len(objects)} objects"


def member(objects):
    container = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]
    return container, {variable["name"]: variable.get("value") for variable in container["env"]}


def same(*pairs):
    for found, wanted in pairs:
        expect(found == wanted, f"{found!r} in place of {wanted!r}")


def a_session_secret_is_mounted():
    expect("Secret-session" not in rendered(), "without a cluster each rendering would make another")
    objects = rendered("--set", "existingSessionSecret=mine")
    expect("-Dringkeeper.sessionSecretFile=/session/secret" in member(objects)[1]["JVMFLAGS"], "the server is not told of it")
    volumes = objects["StatefulSet"]["spec"]["template"]["spec"]["volumes"]
    expect({"name": "session", "secret": {"secretName": "mine"}} in volumes, str(volumes))


def only_a_new_ensemble_gets_a_session_secret():
    with cluster_with() as flags:
        first = rendered(*flags)
    expect("sessionSecretFile" in member(first)[1]["JVMFLAGS"], "a new ensemble has none")
    running = [first["StatefulSet"], first["ConfigMap-members"]]
    with cluster_with(*running, first["Secret-session"]) as flags:
        same((rendered(*flags)["Secret-session"]["data"], first["Secret-session"]["data"]))
    with cluster_with(*running) as flags:
        expect("Secret-session" not in rendered(*flags), "the sessions of a running ensemble would end")


def old_names_count():
    objects = rendered("-f", HERE / "values/old-names.yaml")
    container, variables = member(objects)
    same((container["image"], f"mirror.example.com/ringkeeper:{VERSION}"), (container["securityContext"]["runAsUser"], 7),
         (container["livenessProbe"]["httpGet"]["path"], "/livez"), (variables["ZOO_PORT_NUMBER"], "2000"),
         (variables["ZOO_SERVER_USERS"], "ann,bob"), (variables["ZOO_PROMETHEUS_METRICS_PORT_NUMBER"], "9000"),
         (variables["ZOO_TLS_CLIENT_KEYSTORE_FILE"], "/tls/client/zookeeper.keystore.jks"), (objects["Service"]["spec"]["ports"][0]["port"], 2001),
         (objects["PodDisruptionBudget"]["spec"]["maxUnavailable"], 2),
         (objects["StatefulSet"]["spec"]["updateStrategy"]["rollingUpdate"], {"partition": 1}),
         ("runAsUser" in member(rendered("--set=securityContext.enabled=false"))[0]["securityContext"], False))


def new_names_count():
    with cluster_with() as flags:
        objects = rendered(*flags, "-f", HERE / "values/everything.yaml")
    container, variables = member(objects)
    passwords = {key: base64.b64decode(value) for key, value in objects["Secret-client-auth"]["data"].items()}
    same((variables["ZOO_SNAPCOUNT"], "1000000"), (variables["ZOO_MAX_CLIENT_CNXNS"], "0"), (variables["ZOO_TICK_TIME"], "500"),
         (variables["ZOO_CFG_EXTRA"], "request_throttle_max_requests=2000000"), (len(variables), len(container["env"])),
         ("lifecycle" in container, True), (passwords["server-password"].split(b",")[1], passwords["client-password"]),
         (objects["ServiceMonitor"]["spec"]["selector"]["matchLabels"].items() <= objects["Service-metrics"]["metadata"]["labels"].items(), True),
         (objects["PrometheusRule"]["spec"]["groups"][:-1], yaml.safe_load((CHART / "files/alerts.yaml").read_text())["groups"]),
         (objects["ConfigMap-dashboard"]["data"]["ringkeeper.json"], (CHART / "files/dashboard.json").read_text()))


def the_names_of_0_4_0_count():
    flags = "--set=replicaCount=3", "-f", HERE / "values/v0_4_0.yaml"
    objects, claimed = rendered(*flags), rendered(*flags, "--set=backup.existingClaim=mine")
    variables, claim = member(objects)[1], objects["PersistentVolumeClaim-backups"]["spec"]
    pod, claiming = (it["CronJob-backups"]["spec"]["jobTemplate"]["spec"]["template"]["spec"] for it in (objects, claimed))
    same((variables["ZOO_CFG_quorum.auth.serverRequireSasl"], "false"), (variables.get("ZOO_CFG_quorum.auth.learnerRequireSasl"), None),
         (variables["ZOO_CFG_portUnification"], "true"), (variables["ZOO_TLS_QUORUM_ENABLE"], "no"),
         ("-Dringkeeper.stopDelayMs=7000" in variables["JVMFLAGS"].split(), True),
         (objects["CronJob-backups"]["spec"]["schedule"], "0 */6 * * *"), (pod["containers"][0]["command"][-2:], ["--rotate", "3"]),
         (pod["containers"][0]["resources"]["requests"]["memory"], "1Gi"),
         (claim["resources"]["requests"]["storage"], "20Gi"), (claim["storageClassName"], "cold"),
         ("PersistentVolumeClaim-backups" in claimed, False),
         ({"name": "backups", "persistentVolumeClaim": {"claimName": "mine"}} in claiming["volumes"], True),
         (member(rendered("-f", HERE / "values/backups.yaml"))[0]["command"][:3], ["ringkeeper", "container", "wait"]))


def scaling_restarts_no_pod():
    same([rendered(f"--set=replicaCount={count}")["StatefulSet"]["spec"]["template"] for count in (1, 5)])


def stops_outlast_the_dns_cache():
    def seconds(*flags):
        """The limit of the hook, and the delay after it."""
        container, variables = member(rendered(*flags))
        hook = re.search(r"'status'.*--wait=(\d+)s", str(container.get("lifecycle")))
        return int(hook[1]) if hook else 0, int(re.search(r"stopDelayMs=(\d+)", variables["JVMFLAGS"])[1]) / 1000

    tls = "tls.quorum.enabled=true,tls.quorum.autoGenerated=true"
    same((seconds(), (0, 15)), (seconds(f"--set={tls}"), (17, 15)))
    with cluster_with() as flags:
        for values, wanted in {"replicaCount=3": (10, 5), tls: (27, 5), "stopDelaySeconds=0": (15, 0), "stopDelaySeconds=20": (0, 20),
                               "scaling.enabled=false": (0, 15), "lifecycleHooks.preStop.sleep.seconds=1": (0, 15),
                               f"{tls},terminationGracePeriodSeconds=30,stopDelaySeconds=null": (27, 5), "terminationGracePeriodSeconds=null": (10, 5),
                               "lifecycleHooks.postStart.sleep.seconds=1": (10, 5), f"{tls},terminationGracePeriodSeconds=30": (10, 5)}.items():
            same(((values, seconds(*flags, f"--set={values}")), (values, wanted)))


def no_job_needs_a_login_that_is_refused():
    enforced = "jvmFlags=-Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes="
    variable = "extraEnvVars[0].name=ZOO_CFG_sessionRequireClientSASLAuth,extraEnvVars[0].value="
    for values, scales in {"settings.sessionRequireClientSASLAuth=true": False, "settings.sessionRequireClientSASLAuth=false": True,
                           f"{variable}true": False, f"{variable}false": True, f"{enforced}x509": False, rf"{enforced}sasl\,digest": True}.items():
        objects = rendered(f"--set-string={values}")
        expect(any(name.startswith("Job-members") for name in objects) == scales, f"{values}: {list(objects)}")
        expect("RINGKEEPER_SUPER_PASSWORD" in member(objects)[1], f"{values}: the admin port has no super user")
        expect(member(objects)[1].get("ZOO_RECONFIG_ENABLED") == "yes", f"{values}: the operator cannot reconfigure")


def jobs_log_in_as_the_client_where_sasl_is_required():
    def jobs(values, *flags):
        """The hook and the user of each Job that changes members."""
        objects = rendered(*flags, f"--set=replicaCount=3,{values}")
        found = {}
        for name, job in objects.items():
            if kind := re.match("Job-(grow|shrink|members)", name):
                variables = {it["name"]: it.get("value") for it in job["spec"]["template"]["spec"]["containers"][0]["env"]}
                hook = job["metadata"].get("annotations", {}).get("helm.sh/hook")
                found[kind[1]] = hook, variables.get("RINGKEEPER_LOGIN"), variables.get("RINGKEEPER_USER")
        return found

    app, sasl = "auth.client.enabled=true,auth.client.serverUsers=app,auth.client.clientUser=app", "settings.sessionRequireClientSASLAuth=true"
    x509 = "jvmFlags=-Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes=x509"
    grow, shrink = {"grow": (None, "sasl", "app")}, {"shrink": ("pre-upgrade", "sasl", "app")}
    anonymous = {"shrink": ("pre-upgrade", None, None)}
    same((jobs(f"{app},{sasl}"), grow | shrink | {"members": grow["grow"]}), (jobs(f"{app},{x509}"), shrink), (jobs(sasl), anonymous),
         (jobs(f"{sasl},scaling.from=5"), anonymous))
    for values, wanted in {sasl: shrink, "": {"shrink": ("pre-upgrade", None, "super")}}.items():
        running = rendered(f"--set=replicaCount=5,{app},{values}")
        with cluster_with(running["StatefulSet"], running["ConfigMap-members"]) as flags:
            same((jobs(f"{app},{sasl}", *flags), grow | wanted), (jobs(f"{app},{sasl},replicaCount=5", *flags), grow))
    for kind, key, true in ("ConfigMap", "extraEnvVarsCM", "true"), ("Secret", "extraEnvVarsSecret", base64.b64encode(b"true").decode()):
        with cluster_with({"apiVersion": "v1", "kind": kind, "metadata": {"name": "mine"}, "data": {"ZOO_CFG_sessionRequireClientSASLAuth": true}}) as flags:
            same((jobs(f"{app},{key}=mine", *flags), grow))


def hooks(objects, event):
    return [name for name, it in objects.items() if event in it["metadata"].get("annotations", {}).get("helm.sh/hook", "")]


def only_a_change_of_members_waits_for_them():
    with cluster_with() as flags:
        first = rendered(*flags, "--set=replicaCount=3")
    same((hooks(first, "install"), []), (hooks(first, "rollback"), ["Job-check", "Job-count", "Job-members"]))
    with cluster_with(first["Secret-super"]) as flags:
        same((hooks(rendered(*flags), "install"), ["Job-members"]))
    with cluster_with(first["StatefulSet"], first["ConfigMap-members"]) as flags:
        for count, more in {3: [], 5: ["Job-members"], 1: ["Job-shrink", "Job-members"]}.items():
            same((hooks(rendered(*flags, f"--set=replicaCount={count}"), "upgrade"), ["Job-check", *more]))


def selects(selector, pod):
    labels = pod["metadata"]["labels"]
    return (selector["matchLabels"].items() <= labels.items()
            and all(labels[it["key"]] in it["values"] for it in selector.get("matchExpressions", [])))


def is_allowed(objects, pod, direction, peer, port):
    """In a namespace that denies all traffic by default. `peer` is None for an address outside the release."""
    policies = [it["spec"] for it in objects.values() if it["kind"] == "NetworkPolicy" and selects(it["spec"]["podSelector"], pod)]
    for rule in (rule for policy in policies for rule in policy.get(direction, [])):
        peers = rule.get("to") or rule.get("from")
        has_port = "ports" not in rule or port in [it["port"] for it in rule["ports"]]
        if has_port and (not peers or (peer and any(selects(it["podSelector"], peer) for it in peers))):
            return True
    return False


def a_job_runs_wherever_a_member_can():
    objects = rendered("--set=replicaCount=3,backup.schedule=@daily,podLabels.team=a,nodeSelector.pool=b,tolerations[0].key=c,image.pullSecrets={d}",
                       "--set=podAntiAffinityPreset=hard,nodeAffinityPreset.type=hard,nodeAffinityPreset.key=zone,nodeAffinityPreset.values={e}",
                       "--set=networkPolicy.allowExternal=false,networkPolicy.allowExternalEgress=false")
    server = objects["StatefulSet"]["spec"]["template"]
    owners = {name: it["spec"].get("jobTemplate", it) for name, it in objects.items() if it["kind"] in ("Job", "CronJob", "Deployment")}
    same((len(owners), 8))
    for name, owner in owners.items():
        pod = owner["spec"]["template"]
        same(*((pod["spec"][key], server["spec"][key]) for key in ("nodeSelector", "tolerations", "imagePullSecrets", "securityContext")),
             (pod["metadata"]["labels"]["team"], "a"), (pod["spec"]["affinity"]["nodeAffinity"], server["spec"]["affinity"]["nodeAffinity"]),
             ("podAntiAffinity" in pod["spec"]["affinity"], False), (is_allowed(objects, pod, "egress", None, 6443), "secrets" in name))
        expect(is_allowed(objects, pod, "egress", None, 53), f"{name} has no DNS")
        for port in 2181, 8080:
            expect(is_allowed(objects, pod, "egress", server, port) and is_allowed(objects, server, "ingress", pod, port), f"{name}: {port} is closed")


def rendered_jobs_run_again_and_keep_the_log_of_a_failure():
    jobs = {name.split("-")[1]: it for name, it in rendered("--set=replicaCount=3").items() if it["kind"] == "Job"}
    same(({name: it["metadata"]["annotations"].get("argocd.argoproj.io/hook") for name, it in jobs.items()},
          {"check": "PreSync", "shrink": "PreSync", "grow": "Sync", "secrets": "Sync", "members": "Skip", "test": None}))
    vanishing = {name: it["spec"]["backoffLimit"] for name, it in jobs.items() if it["spec"].get("ttlSecondsAfterFinished", 86400) < 86400}
    same((vanishing, dict.fromkeys(["members", "secrets"], 2**31 - 1)))


def what_cannot_work_is_refused():
    for values, words in {"podManagementPolicy=OrderedReady": "must be Parallel", "persistence.existingClaim=one": "cannot share",
                          "stopDelaySeconds=20s": "whole number", "stopDelaySeconds=-1": "whole number",
                          "image.tag=0.7.0": "raise image.tag", "image.tag=v0.5": "raise image.tag",
                          "tls.quorum.enabled=true": "needs existingSecret", "service.disableBaseClientPort=true": "no port",
                          "service.tls.client_enable=true": "TLS would be off", "allowAnonymousLogin=false": "needs auth",
                          "scaling.enabled=false,scaling.from=5": "one at a time", "scaling.enabled=false,scaling.from=1": "cannot grow"}.items():
        said = run("helm", "template", CHART, f"--set=replicaCount=3,{values}", fails=True)
        expect(words in said, f"{values}: {said}")


def rendering_twice_gives_the_same():
    same([rendered("-f", HERE / "values/everything.yaml") for _ in range(2)])


def running(values):
    """A cluster in which a release with these values has a ready pod."""
    with cluster_with() as flags:
        objects = rendered(*flags, f"--set={values}")
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "zk-zookeeper-0"}, "spec": objects["StatefulSet"]["spec"]["template"]["spec"],
           "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    return cluster_with(pod, *objects.values())


LOGINS = "replicaCount=3,auth.quorum.enabled=true,auth.quorum.learnerUser=a,auth.quorum.serverUsers=a"


def what_would_not_roll_is_refused():
    with running(LOGINS) as flags:
        for values, words in {"tls.quorum.enabled=true,tls.quorum.autoGenerated=true": "tls.quorum.mode=accept", "minServerId=5": "keep minServerId=1",
                              "auth.quorum.enabled=false": "auth.quorum.mode=use", "auth.quorum.learnerPassword=new": "three upgrades",
                              "containerPorts.client=1": "service.ports.client", "containerPorts.election=1": "replicaCount=0",
                              "clusterDomain=other": "replicaCount=0", "persistence.size=9Gi": "orphan", "dataLogDir=/log": "new release",
                              "persistence.size=1Ti": "orphan", "persistence.labels.a=b": "orphan", "settings.clientPort=1": "client port",
                              "extraVolumes[0].name=a,extraVolumes[0].secret.secretName=none": "create it first", "backup.schedule=daily": "five",
                              "diagnosticMode.enabled=true,persistence.enabled=false": "erase",
                              "containerSecurityContext.runAsUser=7": "Always", "existingSessionSecret=none": "create it first",
                              "containerPorts.adminServer=2181": "both 2181"}.items():
            said = run("helm", "template", "zk", CHART, *flags, f"--set={LOGINS},{values}", fails=True)
            expect(words in said, f"{values}: {said}")


def the_hook_accepts_what_works():
    tls_only = ("--set=tls.client.enabled=true,tls.client.autoGenerated=true,service.disableBaseClientPort=true,"
                "auth.client.enabled=true,auth.client.serverUsers=app")
    for flag in tls_only, *(f"--values={file}" for file in (HERE / "values").glob("*.yaml")):
        pods = [it["spec"]["template"]["spec"] for it in rendered(flag).values() if it["kind"] == "Job"]
        for check in (pod["containers"][0] for pod in pods if pod["containers"][0]["name"] == "check"):
            run("env", *(f"{it['name']}={it['value']}" for it in check["env"] if "value" in it), servers.ringkeeper_binary(), "container", "check")


def a_new_user_leaves_the_other_passwords():
    with running(LOGINS) as flags:
        old, new = (rendered(*flags, f"--set={LOGINS},auth.quorum.serverUsers={users}")["Secret-quorum-auth"]["data"] for users in ("a", "b;a"))
    same((base64.b64decode(new["quorum-server-password"]).split(b",")[1], base64.b64decode(old["quorum-server-password"])),
         (new["quorum-learner-password"], old["quorum-server-password"]))


def a_published_chart_names_its_image_unless_the_values_name_another():
    chart = shutil.copytree(CHART, scratch() / "chart")
    published = "example.org/owner/zookeeper-rs"
    with (chart / "Chart.yaml").open("a") as file:
        file.write(f"annotations: {{ringkeeper/image: {published}}}\n")
    for values, name in (("replicaCount=3", published), ("image.repository=bitnami/zookeeper,image.registry=docker.io,image.tag=3.9", published),
                         ("image.registry=example.com", "example.com/ringkeeper"), ("image.repository=example.com/own", "example.com/own")):
        same((set(re.findall(r" image: (\S+)", run("helm", "template", "zk", chart, "--set", values))), {f"{name}:{VERSION}"}))


def flux_is_not_asked_for_the_log_of_a_hook():
    same(("hook-output-log-policy" in str(rendered()), True),
         ("hook-output-log-policy" in str(rendered("--api-versions=helm.toolkit.fluxcd.io/v2")), False))


def restricted_egress_reaches_the_dns_of_openshift():
    rules = rendered("--set=networkPolicy.allowExternalEgress=false")["NetworkPolicy"]["spec"]["egress"]
    dns = [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "openshift-dns"}}}]
    for protocol in "UDP", "TCP":
        same(([it["to"] for it in rules if {"port": 5353, "protocol": protocol} in it.get("ports", [])], [dns]))


def the_manuals_rollback_to_bitnami_is_valid():
    """This chart stands in for Bitnami's, with Bitnami's default for `updateStrategy`."""
    values = re.search(r"```yaml\n(initContainers:.*?)```", (REPOSITORY / "deploy/manual/from-bitnami.md").read_text(), re.DOTALL)[1]
    folder = scratch()
    chart = shutil.copytree(CHART, folder / "chart")
    defaults = yaml.safe_load((chart / "values.yaml").read_text()) | {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {}}}
    (chart / "values.yaml").write_text(yaml.safe_dump(defaults))
    (folder / "give-back.yaml").write_text(values)
    objects = yaml.safe_load_all(run("helm", "template", "zk", chart, "-f", folder / "give-back.yaml"))
    stateful_set = next(it for it in objects if it and it["kind"] == "StatefulSet")
    kubernetes_validate.validate(stateful_set, "1.33", strict=True)
    container, give_back = member({"StatefulSet": stateful_set})[0], stateful_set["spec"]["template"]["spec"]["initContainers"][0]
    # The schema allows `rollingUpdate` beside OnDelete, but the API server refuses it.
    same((stateful_set["spec"]["updateStrategy"], {"type": "OnDelete"}), (give_back["image"].rpartition(":")[2], VERSION),
         ([it for it in give_back["volumeMounts"] if it not in container["volumeMounts"]], []))


def checks():
    folders = filter(None, [HERE / "values", os.environ.get("RINGKEEPER_VALUES")])
    for file in [CHART / "values.yaml", *(file for folder in folders for file in sorted(Path(folder).glob("*.yaml")))]:
        yield f"valid with {file.name}", partial(valid, file)
    yield from named(old_names_count, new_names_count, a_session_secret_is_mounted, only_a_new_ensemble_gets_a_session_secret,
                     scaling_restarts_no_pod, stops_outlast_the_dns_cache, what_cannot_work_is_refused, rendering_twice_gives_the_same,
                     what_would_not_roll_is_refused, a_new_user_leaves_the_other_passwords, the_hook_accepts_what_works,
                     no_job_needs_a_login_that_is_refused, jobs_log_in_as_the_client_where_sasl_is_required, the_names_of_0_4_0_count,
                     only_a_change_of_members_waits_for_them, a_job_runs_wherever_a_member_can, rendered_jobs_run_again_and_keep_the_log_of_a_failure,
                     a_published_chart_names_its_image_unless_the_values_name_another,
                     flux_is_not_asked_for_the_log_of_a_hook, restricted_egress_reaches_the_dns_of_openshift,
                     the_manuals_rollback_to_bitnami_is_valid)
