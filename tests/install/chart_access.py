"""The chart's access rules. The rendered commands of a member and of its Jobs run here, without a cluster."""

import base64
import json
import re
import subprocess
import time
import tomllib
from contextlib import contextmanager

import kubernetes_validate
import yaml
from api_server import cluster_with
from chart import CHART, member, rendered, running, same
from common import HERE, expect, named, run, scratch, servers, until

VALUES = HERE / "values/access.yaml"
GIVEN = yaml.safe_load(VALUES.read_text())["access"]
SASL = "auth.client.enabled=true,auth.client.serverUsers=app,auth.client.clientUser=app,settings.sessionRequireClientSASLAuth=true"
NO_RULES = "access.users=null,access.subtrees=null"
OBSERVING = '--set-json=access.candidate.subtrees={"/": []}'


def with_rules(values="", *flags):
    return rendered("-f", VALUES, f"--set={values}", *flags)


def mounted(objects, volume="access-rules"):
    """The key in `objects` of the Secret that the members mount as this volume, or None."""
    for it in objects["StatefulSet"]["spec"]["template"]["spec"].get("volumes", []):
        if it["name"] == volume:
            return "Secret" + it["secret"]["secretName"].removeprefix("zk-zookeeper")
    return None


def file_of(objects, volume="access-rules"):
    return base64.b64decode(objects[mounted(objects, volume)]["data"]["access.toml"]).decode()


def steps(objects, prefix):
    owners = [it["spec"].get("jobTemplate", it) for name, it in objects.items() if name.startswith(prefix)]
    return [step for it in owners for step in it["spec"]["template"]["spec"]["containers"]]


def only_the_secret_has_the_hashes():
    objects = with_rules()
    same((tomllib.loads(file_of(objects)), GIVEN))
    for digest in GIVEN["users"]["billing.eu"], GIVEN["subtrees"]["/billing"][1].split(":")[2]:
        expect(digest not in str(objects), "a hash is readable outside the Secret")
    plain = rendered("--set=replicaCount=3,backup.schedule=@daily")
    same((len(objects), len(plain) + 1), ({it for it in objects.keys() - plain if "Secret" in it}, {mounted(objects)}))


def the_members_get_the_file_and_each_change():
    pods = [with_rules(it)["StatefulSet"]["spec"]["template"] for it in ("", "access.mode=report", "access.subtrees./a={world:anyone:r}")]
    for text in "YQ==", "Yg==":
        with cluster_with({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "mine"}, "data": {"access.toml": text}}) as flags:
            pods.append(rendered(*flags, "--set=access.existingSecret=mine")["StatefulSet"]["spec"]["template"])
    same((len(set(map(str, pods))), 5))
    objects = with_rules()
    for pod, name in (pods[0], objects[mounted(objects)]["metadata"]["name"]), (pods[-1], "mine"):
        expect({"name": "access-rules", "secret": {"secretName": name}} in pod["spec"]["volumes"], f"{name} is no volume")
    container, variables = member(with_rules("existingConfigmap=own,backup.schedule="))
    [folder] = [it["mountPath"] for it in container["volumeMounts"] if it["name"] == "access-rules"]
    same((variables["RINGKEEPER_ACCESS_FILE"], f"{folder}/access.toml"))
    expect(f"-Dringkeeper.accessFile={folder}/access.toml" in variables["JVMFLAGS"], "an own zoo.cfg gets no rules")


def mistakes_are_refused_before_a_pod_is_touched():
    for values, words in {
        "access.mode=reprot": "enforce or report",
        "access.rules.a=b": "unknown",
        "access.users.ann=sesame": "must be a hash",
        "access.subtrees./a=world:anyone:r": "must be a list",
        "access.subtrees./a={digest:ann:sesame:r}": "entry 1 of /a",
        "access.users.ann=q9Jp0F2nV0v5c1yZ3m8oQe7sT4K=": "must be a hash",
        "access.subtrees./a/*={world:anyone:r}": "not a wildcard",
        "access.mode=report,access.users=null,access.subtrees=null": "applies only",
        "access.subtrees./a=null": "must be a list",
        "access.existingSecret=mine": "whole file",
        "image.tag=0.5.0": "raise image.tag",
    }.items():
        said = run("helm", "template", CHART, "-f", VALUES, f"--set={values}", fails=True)
        expect(words in said and "sesame" not in said, f"{values}: {said}")
    with running("replicaCount=1") as flags:
        said = run("helm", "template", "zk", CHART, *flags, "--set=access.existingSecret=none", fails=True)
        expect("create it first" in said, said)
    for values, words in {
        "access.subtrees./a={digest:ann:r}": "not in [users]",
        r"settings.DigestAuthenticationProvider\.digestAlg=SHA-256": "20 bytes",
    }.items():
        [check] = steps(with_rules(values), "Job-check")
        said = run("env", *(f"{it['name']}={it['value']}" for it in check["env"] if "value" in it), *check["command"], fails=True)
        expect(words in said, f"{values}: {said}")


def the_candidate_is_a_file_of_its_own():
    flag = f"--set-json=access.candidate={json.dumps(GIVEN)}"
    alone, both = with_rules(NO_RULES, flag), with_rules("", OBSERVING)
    same(
        (tomllib.loads(file_of(alone, "access-candidate")), GIVEN),
        (tomllib.loads(file_of(both, "access-candidate")), {"subtrees": {"/": []}}),
        (tomllib.loads(file_of(both)), GIVEN),
    )
    expect(GIVEN["users"]["billing.eu"] not in str(alone), "a hash is readable outside the Secret")
    expect(not mounted(alone) and "RINGKEEPER_ACCESS_FILE" not in member(alone)[1], "the candidate is enforced")
    expect("candidate" not in str(with_rules("access.candidate=null")).lower(), "there is a candidate without values")
    for it in both.values():
        kubernetes_validate.validate(it, "1.33", strict=True)


def the_members_get_the_candidate_and_each_change():
    changes = "", "access.candidate.subtrees./a={world:anyone:r}", "access.candidate.subtrees./a={world:anyone:w}"
    pods = [with_rules(it)["StatefulSet"]["spec"]["template"] for it in changes]
    for text in "YQ==", "Yg==":
        with cluster_with({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "mine"}, "data": {"access.toml": text}}) as flags:
            pods.append(rendered(*flags, "--set=access.candidate.existingSecret=mine")["StatefulSet"]["spec"]["template"])
    same((len(set(map(str, pods))), 5))
    objects = with_rules(changes[1])
    for pod, name in (pods[1], objects[mounted(objects, "access-candidate")]["metadata"]["name"]), (pods[-1], "mine"):
        expect({"name": "access-candidate", "secret": {"secretName": name}} in pod["spec"]["volumes"], f"{name} is no volume")
    container, variables = member(with_rules("existingConfigmap=own,backup.schedule=", OBSERVING))
    [folder] = [it["mountPath"] for it in container["volumeMounts"] if it["name"] == "access-candidate"]
    same((variables["RINGKEEPER_ACCESS_CANDIDATE_FILE"], f"{folder}/access.toml"))
    for flag in f"-Dringkeeper.accessCandidateFile={folder}/access.toml", "-Dringkeeper.accessFile=":
        expect(flag in variables["JVMFLAGS"], f"an own zoo.cfg lacks {flag}")


def mistakes_in_the_candidate_are_refused_before_a_pod_is_touched():
    for values, words in {
        "access.candidate.mode=report": "access.candidate.mode is unknown",
        "access.candidate.users.ann=sesame": "access.candidate.users.ann must be a hash",
        "access.candidate.subtrees./a=world:anyone:r": "access.candidate.subtrees: the rule of /a must be a list",
        "access.candidate.subtrees./a={digest:ann:sesame:r}": "access.candidate.subtrees: entry 1 of /a",
        "access.candidate.subtrees./a/*={world:anyone:r}": "not a wildcard",
        "access.candidate.existingSecret=mine": "access.candidate.existingSecret holds the whole file",
        "access.mode=report": "applies only",
    }.items():
        said = run("helm", "template", CHART, OBSERVING, f"--set={values}", fails=True)
        expect(words in said and "sesame" not in said, f"{values}: {said}")
    for values, words in {
        "access.candidate=yes": "must be a map",
        "access.candidate.existingSecret=mine,image.tag=0.6.0": "raise image.tag",
    }.items():
        said = run("helm", "template", CHART, f"--set={values}", fails=True)
        expect(words in said, f"{values}: {said}")
    expect(file_of(rendered(OBSERVING, "--set=image.tag=0.10.0"), "access-candidate"), "a later image gets no candidate")
    with running("replicaCount=1") as flags:
        said = run("helm", "template", "zk", CHART, *flags, "--set=access.candidate.existingSecret=none", fails=True)
        expect("create it first" in said, said)
    # The enforced rules list billing.eu, but the candidate inherits no user.
    for entry, failing in {"world:anyone:r": None, "digest:billing.eu:r": "check-candidate"}.items():
        objects = with_rules(f"access.candidate.subtrees./a={{{entry}}}")
        [pod] = [it["spec"]["template"]["spec"] for name, it in objects.items() if name.startswith("Job-check")]
        containers = pod["initContainers"] + pod["containers"]
        same(([it["name"] for it in containers], ["check", "check-candidate"]))
        for check in containers:
            variables = (f"{it['name']}={it['value']}" for it in check["env"] if "value" in it)
            said = run("env", *variables, *check["command"], fails=check["name"] == failing)
            expect(check["name"] != failing or "not in [users]" in said, said)


def each_version_of_a_file_has_a_secret_that_no_tool_prunes():
    changes = "access.subtrees./a={world:anyone:r}", f"access.users.ann={GIVEN['users']['billing.eu']}"
    for volume, prefix in {"access-rules": "access.", "access-candidate": "access.candidate."}.items():
        versions = [with_rules(it.replace("access.", prefix), OBSERVING) for it in ("", *changes)]
        same((len({mounted(it, volume) for it in versions}), 3))
        secret = versions[0][mounted(versions[0], volume)]
        notes = secret["metadata"]["annotations"]
        same(
            (secret["immutable"], True),
            (notes["helm.sh/resource-policy"], "keep"),
            (notes["argocd.argoproj.io/sync-options"], "Prune=false"),
            (notes["kustomize.toolkit.fluxcd.io/prune"], "disabled"),
        )
    same((mounted(with_rules("access.mode=report")), mounted(with_rules())))


def helm_deletes_only_its_own_unused_rules_after_a_finished_rollout():
    def secret(suffix, release="zk", component="access"):
        metadata = {
            "name": f"zk-zookeeper{suffix}",
            "annotations": {"meta.helm.sh/release-name": release},
            "labels": {"app.kubernetes.io/component": component},
        }
        data = {"access.toml": base64.b64encode(suffix.encode()).decode()}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}

    with cluster_with() as flags:
        live = with_rules("backup.schedule=", *flags)
    in_use = mounted(live).removeprefix("Secret")
    earlier = {"-access-0000000a", "-access-candidate-0000000b"}
    secrets = {it: secret(it) for it in earlier | {in_use}}
    foreign = secret("-access-0000000c", release="other"), secret("-access-0000000d", component="mine"), secret("-access-mine")
    finished = {"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3, "currentRevision": "b", "updateRevision": "b"}
    for status, strategy, values, unused in [
        ({}, "RollingUpdate", "access.subtrees./a={world:anyone:r}", earlier),
        ({}, "RollingUpdate", NO_RULES, earlier),
        ({"currentRevision": "a"}, "OnDelete", NO_RULES, earlier),
        ({"currentRevision": "a"}, "RollingUpdate", NO_RULES, set()),
        ({"updatedReplicas": 2}, "RollingUpdate", NO_RULES, set()),
        ({"observedGeneration": 1}, "RollingUpdate", NO_RULES, set()),
    ]:
        members = live["StatefulSet"] | {"status": finished | status}
        members["metadata"]["generation"], members["spec"]["updateStrategy"] = 2, {"type": strategy}
        with cluster_with(members, live["ConfigMap-members"], *secrets.values(), *foreign) as flags:
            objects = with_rules(f"{values},backup.schedule=", *flags)
        objects.pop(mounted(objects), None)
        found = {key.removeprefix("Secret"): it for key, it in objects.items() if key.startswith("Secret-access")}
        deleted = {name for name, it in found.items() if "hook-succeeded" in str(it["metadata"])}
        same((set(found), set(secrets)), (deleted, unused))
        same(*((found[name].get("data"), None if name in unused else it["data"]) for name, it in secrets.items()))
    with cluster_with(members | {"status": finished}, *secrets.values()) as flags:
        objects = with_rules(f"{NO_RULES},backup.schedule=,access.existingSecret=zk-zookeeper-access-0000000a", *flags)
    expect("Secret-access-0000000a" not in objects, "a Secret that the values name is deleted")


@contextmanager
def lone_member(values, *flags, certified=None, purpose=None):
    """Runs the pod's command on this host. Yields the objects, a function that runs a container's command, and the admin port.
    Every TLS Secret has a certificate for the host `certified`. `purpose` limits its extended key usage, except in the backup Job's own."""
    folder, ports = scratch(), dict(zip(("client", "tls", "follower", "election", "adminServer"), servers.unused_ports(5), strict=True))
    if certified:
        run("ringkeeper", "cert", folder / "keys", certified)
        own = folder / f"keys/{certified}.pem"
        whole = own.read_text()
        if purpose:
            authority, usage = folder / "keys/authority", folder / "usage"
            usage.write_text(f"extendedKeyUsage={purpose}\n")
            request = run("openssl", "req", "-new", "-key", own, "-subj", f"/CN={certified}")
            signer = "-CA", f"{authority}.pem", "-CAkey", f"{authority}.key"
            limited = run("openssl", "x509", "-req", *signer, "-extfile", usage, input=request)
            own.write_text(run("openssl", "pkey", "-in", own) + limited)
        for mount in "tls", "tls/client", "tls/quorum":
            (folder / mount).mkdir()
            for name, source in {"ca.crt": "authority", "tls.crt": certified, "tls.key": certified}.items():
                (folder / mount / name).symlink_to(folder / f"keys/{source}.pem")
        (folder / "tls/backup-job.crt").write_text(whole)
    objects = with_rules(
        ",".join([*(f"containerPorts.{name}={port}" for name, port in ports.items()), "replicaCount=1,preAllocSize=64", values]), *flags
    )
    for mount in "access-rules", "access-candidate":
        if mounted(objects, mount):
            (folder / mount).mkdir()
            (folder / mount / "access.toml").write_text(file_of(objects, mount))
    listed = objects["ConfigMap-members"]["data"]

    def local(text):
        text = (
            text.replace("$(LINES)", listed.get("lines", ""))
            .replace("/access-", str(folder / "access-"))
            .replace("/backups", str(folder / "backups"))
            .replace("/tls/", f"{folder}/tls/")
        )
        return text.replace("zk-zookeeper-0.zk-zookeeper-headless.default.svc.cluster.local", "127.0.0.1")

    def words(container, command=None):
        """Every Secret has the value "sesame"."""
        variables = {
            it["name"]: it.get("value") or listed.get(it["valueFrom"].get("configMapKeyRef", {}).get("key"), "sesame")
            for it in container["env"]
        }
        variables |= {
            "ZOO_DATA_DIR": folder / "data",
            "ZOO_DATA_LOG_DIR": folder / "data",
            "ZOO_MY_ID": 1,
            "RINGKEEPER_SERVER": f"127.0.0.1:{ports['client']}",
        }
        return ["env", *(local(f"{name}={value}") for name, value in variables.items()), *map(local, command or container["command"])]

    (folder / "backups").mkdir()
    with subprocess.Popen(words(member(objects)[0]), stderr=subprocess.DEVNULL, preexec_fn=servers.die_with_parent) as server:
        try:
            ready = "curl", "-fs", "--noproxy", "*", f"127.0.0.1:{ports['adminServer']}/readyz"
            until("the member is ready", lambda: subprocess.run(ready, capture_output=True).returncode == 0, 60)
            yield objects, lambda *step, **options: run(*words(*step), **options), ports["adminServer"]
        finally:
            server.kill()


def probes_jobs_and_backups_work_while_the_root_allows_nothing():
    for values, count in {"": 4, "scaling.enabled=false,backup.schedule=": 1, SASL: 3}.items():
        with lone_member(values) as (objects, execute, admin):
            for probe in "livenessProbe", "readinessProbe":
                run("curl", "-fsS", "--noproxy", "*", f"127.0.0.1:{admin}{member(objects)[0][probe]['httpGet']['path']}")
            jobs = steps(objects, ("Job-members", "Job-test", "CronJob"))
            same((len(jobs), count))
            for step in jobs:
                execute(step)
            execute({"env": []}, ["ringkeeper", "shell", "ls", "/"], fails=True)


def the_candidate_records_applications_but_not_the_jobs():
    for values in NO_RULES, f"{NO_RULES},scaling.enabled=false,backup.schedule=", "access.subtrees./={world:anyone:cdrwa}":
        with lone_member(values, OBSERVING) as (objects, execute, admin):
            for step in steps(objects, ("Job-members", "Job-test", "CronJob")):
                execute(step)
            execute({"env": []}, ["ringkeeper", "shell", "create", "--no-acl", "/orders"])
            command = ["ringkeeper", "access", "refusals", "--json", f"--admin=127.0.0.1:{admin}"]
            table = json.loads(execute(steps(objects, "Job-test")[0], command))
            same((table["refusals"], []), ({it["path"] for row in table["candidate_refusals"] for it in row["paths"]}, {"/orders"}))


def a_pod_reports_only_a_real_difference_from_its_files():
    """The server compares its files with its configuration every 3 s."""

    def differs(admin):
        metrics = run("curl", "-fsS", "--noproxy", "*", f"127.0.0.1:{admin}/metrics")
        return float(re.search(r"^ringkeeper_configuration_not_in_force\S* (\S+)", metrics, re.M)[1]) > 0

    for values in "", "scaling.enabled=false,backup.schedule=", SASL:
        with lone_member(values, OBSERVING) as (objects, execute, admin):
            for step in steps(objects, "Job-members"):
                execute(step)
            time.sleep(7)
            expect(not differs(admin), f"{values}: the generated files are reported as not in force")
            execute({"env": []}, ["sed", "-i", '$a "/more" = []', member(objects)[1]["RINGKEEPER_ACCESS_CANDIDATE_FILE"]])
            until("the changed Secret is reported", lambda admin=admin: differs(admin), 30)


def a_new_root_still_belongs_to_the_sasl_users():
    with lone_member("auth.client.enabled=true,auth.client.serverUsers=app") as (objects, execute, _):
        as_super = steps(objects, "Job-test")[0]
        until("the root's ACL", lambda: "sasl\tapp" in execute(as_super, ["ringkeeper", "shell", "acl", "/"]))


def the_backup_job_uses_tls_if_the_members_have_it():
    with_key = "client", ",tls.client.auth=need", ["ca.crt", "tls.crt", "tls.key"]
    for side, more, keys in ("client", "", ["ca.crt"]), ("quorum", "", ["ca.crt"]), with_key:
        objects = rendered(f"--set=backup.schedule=@daily,tls.{side}.enabled=true,tls.{side}.autoGenerated=true{more}")
        pod = objects["CronJob-backups"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        variables, sources = {it["name"]: it.get("value") for it in pod["containers"][0]["env"]}, pod["volumes"][1]["projected"]["sources"]
        same((variables["RINGKEEPER_ADMIN"].split(":")[0], "https"), (variables["RINGKEEPER_TRUST_STORE"], "/tls/ca.crt"),
             (sorted(item["key"] for it in sources for item in it["secret"]["items"]), keys),
             (member(objects)[1]["ZOO_CFG_admin.portUnification"], "true"),
             (member(objects)[1]["ZOO_CFG_ringkeeper.adminUsesClientTls"], str(side == "client").lower()))


def the_backup_job_saves_over_tls():
    for values, certified in {
        "tls.client.enabled=true,tls.client.autoGenerated=true,tls.client.auth=need": "127.0.0.1",
        "tls.quorum.enabled=true,tls.quorum.autoGenerated=true": "127.0.0.1",
        "tls.client.enabled=true,tls.client.existingSecret=own": "service.example",
        "tls.quorum.enabled=true,tls.quorum.existingSecret=own": "service.example",
    }.items():
        with lone_member(values, certified=certified) as (objects, execute, admin):
            said = execute(steps(objects, "CronJob")[0])
            expect(f"https://127.0.0.1:{admin}" in said, f"{values}: {said}")


def the_backup_pod_has_each_file_once():
    tls = "backup.schedule=@daily," + ",".join(f"tls.client.{it}" for it in (
        "enabled=true", "auth=need", "existingSecret=mine", "keystorePassword=a", "truststorePassword=a",
        "existingSecretKeystoreKey=both.p12", "existingSecretTruststoreKey=both.p12"))
    for more, paths in {"": ["both.p12", "keystore-password", "truststore-password"],
                        ",backup.existingTlsSecret=job": ["backup-job.crt", "backup-job.key", "both.p12", "truststore-password"]}.items():
        pod = rendered(f"--set={tls}{more}")["CronJob-backups"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        same((sorted(item["path"] for it in pod["volumes"][1]["projected"]["sources"] for item in it["secret"]["items"]), paths))


IN_POD = "env", "-u", "RINGKEEPER_SERVER", "KUBERNETES_SERVICE_HOST=127.0.0.1", "ringkeeper"


def a_certificate_only_for_servers_needs_another_for_the_backup_job():
    tls = "tls.client.enabled=true,tls.client.existingSecret=own,tls.client.auth=need"
    with lone_member(f"{tls},backup.existingTlsSecret=job", certified="service.example", purpose="serverAuth") as (objects, execute, _):
        job = steps(objects, "CronJob")[0]
        execute(job)
        said = execute(job, [*job["command"], "--key-store", "/tls/tls.crt"], fails=True)
        expect("extended key usage needs clientAuth" in said, said)
        # Commands in the pod cannot use that certificate either, so they stay with the plain ports of their own server.
        for command in ["shell", "ls", "/"], ["backup", "save", "/backups/first"]:
            execute(member(objects)[0], [*IN_POD, *command])


def commands_in_a_pod_use_tls_where_the_server_has_it():
    clients = "tls.client.enabled=true,tls.client.autoGenerated=true,tls.client.auth=need"
    members, tls_only = "tls.quorum.enabled=true,tls.quorum.autoGenerated=true", f"{clients},service.disableBaseClientPort=true"
    # Without a backup schedule, the admin port has no TLS.
    for values, scheme in {tls_only: "", f"{tls_only},backup.schedule=": "http://", clients: "", members: ""}.items():
        with lone_member(values, certified="service.example") as (objects, execute, admin):
            said = execute(member(objects)[0], [*IN_POD, "backup", "save", "/backups/first"])
            expect(re.search(f"[ (]{scheme}127.0.0.1:{admin}", said), f"{values}: {said}")
            sent = execute(member(objects)[0], ["sh", "-c", '"$@" 2>&1', "-", "strace", "-fe", "trace=write,writev,sendto", "-s", "400",
                                                *IN_POD, "backup", "save", "/backups/second"])
            same(("digest super:" in sent, bool(scheme)))
            identities = execute(member(objects)[0], [*IN_POD, "shell", "whoami"])
            same(("x509" in identities, values != members))
            execute(member(objects)[0], [*IN_POD, "shell", "ls", "/", "--at", "now"])


def checks():
    return named(
        the_backup_job_uses_tls_if_the_members_have_it,
        the_backup_job_saves_over_tls,
        the_backup_pod_has_each_file_once,
        a_certificate_only_for_servers_needs_another_for_the_backup_job,
        commands_in_a_pod_use_tls_where_the_server_has_it,
        only_the_secret_has_the_hashes,
        the_members_get_the_file_and_each_change,
        mistakes_are_refused_before_a_pod_is_touched,
        the_candidate_is_a_file_of_its_own,
        the_members_get_the_candidate_and_each_change,
        mistakes_in_the_candidate_are_refused_before_a_pod_is_touched,
        each_version_of_a_file_has_a_secret_that_no_tool_prunes,
        helm_deletes_only_its_own_unused_rules_after_a_finished_rollout,
        probes_jobs_and_backups_work_while_the_root_allows_nothing,
        the_candidate_records_applications_but_not_the_jobs,
        a_pod_reports_only_a_real_difference_from_its_files,
        a_new_root_still_belongs_to_the_sasl_users,
    )
