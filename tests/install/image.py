"""The image under podman: read-only, without capabilities, with 64 KiB of locked memory, half a CPU and 64 MB."""

import json
import shutil
from functools import cache
from pathlib import Path

from kazoo.exceptions import NoAuthError

import manual
import release
from clients import connected, writing
from common import VERSION, Failed, expect, named, run, scratch, servers, until
from podman import log_of, podman

TIGHT = ["--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL", "--security-opt=no-new-privileges",
         "--cpus=0.5", "--memory=64m", "--memory-swap=64m"]


@cache
def image():
    podman("load", "-i", release.image())
    return f"ringkeeper:{VERSION}"


def start(name, *flags, **variables):
    podman("run", "-d", "--name", name, *TIGHT, *flags, *(f"--env={key}={value}" for key, value in variables.items()), image())


def healthy(name):
    try:
        return podman("exec", name, "ringkeeper", "health", "--wait", "90")
    except Failed as why:
        raise Failed(f"{why}\n{log_of(name)[-3000:]}") from None


def stop(name):
    podman("stop", "-t90", name)
    expect(podman("wait", name).strip() == "0", f"{name} did not end in order:\n{log_of(name)[-3000:]}")
    podman("rm", name)


def as_the_manual_says():
    image()
    manual.follow(manual.of_test("containers", __file__), cwd=release.image().parent)


def with_the_official_variables_and_dockers_answer_to_io_uring():
    image()
    profile = json.loads(Path("/usr/share/containers/seccomp.json").read_text()) | {"defaultErrnoRet": 1, "defaultErrno": "EPERM"}
    (file := scratch() / "seccomp.json").write_text(json.dumps(profile))
    start("official", "-p2182:2181", "-p8082:8080", "-vofficial-log:/datalog", f"--security-opt=seccomp={file}",
          ZOO_TICK_TIME=1234, ZOO_LOG4J_PROP="INFO",
          ZOO_4LW_COMMANDS_WHITELIST="conf", ZOO_CFG_EXTRA="maxClientCnxns=7 maxSessionTimeout=99999")
    healthy("official")
    told = servers.four_letter_word(2182, "conf", 30).decode() + log_of("official")
    for part in "tickTime=1234", "maxClientCnxns=7", "dataLogDir=/datalog", "ignored: ZOO_LOG4J_PROP", "a seccomp profile forbids":
        expect(part in told, f"no {part} in {told}")
    run("curl", "-fsS", "127.0.0.1:8082/commands/ruok")
    with connected("127.0.0.1:2182") as client:
        for _ in range(200):
            client.set("/", bytes(400_000))
    podman("restart", "-t0", "official")
    healthy("official")
    with connected("127.0.0.1:2182") as client:
        expect(client.exists("/").version == 200, "a journal larger than the memory did not come back")
    stop("official")


def with_bitnamis_variables():
    run("ringkeeper", "cert", keys := scratch(), "127.0.0.1", "--client", "app")
    run("openssl", "pkcs12", "-export", "-in", keys / "127.0.0.1.pem", "-out", keys / "server.p12", "-passout", "pass:sesame")
    (keys / "passwords").write_text('an"n,b\n')
    run("chmod", "-R", "a+rX", keys)
    start("bitnami", "--user=1001", "-p2183:2000", "-p3181:3181", "-p7003:7000", "-vbitnami:/bitnami", f"-v{keys}:/keys:ro",
          ZOO_PORT_NUMBER=2000, ZOO_SERVER_ID=4, ZOO_HEAP_SIZE=1024, ZOO_ENABLE_PROMETHEUS_METRICS="yes", ZOO_ENABLE_AUTH="yes",
          ZOO_SERVER_USERS="ann,bob", ZOO_SERVER_PASSWORDS_FILE="/keys/passwords", ZOO_TLS_CLIENT_ENABLE="true",
          ZOO_TLS_CLIENT_KEYSTORE_FILE="/keys/server.p12", ZOO_TLS_CLIENT_KEYSTORE_PASSWORD="sesame",
          ZOO_TLS_CLIENT_TRUSTSTORE_FILE="/keys/authority.pem")
    healthy("bitnami")
    until("the root's ACL", lambda: "/zookeeper/quota now belongs" in log_of("bitnami"))
    with connected("127.0.0.1:2183") as stranger:
        (attempt := stranger.create_async("/stranger")).wait()
        expect(isinstance(attempt.exception, NoAuthError), "an anonymous client may write")
    with connected("127.0.0.1:3181", use_ssl=True, ca=f"{keys}/authority.pem", certfile=f"{keys}/app.pem", keyfile=f"{keys}/app.pem",
                   sasl_options={"mechanism": "DIGEST-MD5", "username": "ann", "password": 'an"n'}) as ann:
        ann.create("/ann")
    expect("znode_count" in run("curl", "-fsS", "127.0.0.1:7003/metrics"), "there are no metrics")
    volume = Path(podman("volume", "inspect", "bitnami", "--format={{.Mountpoint}}").strip())
    expect((volume / "zookeeper/data/myid").read_text() == "4\n", "the data are not on Bitnami's volume")
    run("grep", "-r", "sesame", volume, fails=True)
    stop("bitnami")


def a_mounted_configuration_wins_and_apaches_volume_is_taken_over():
    image()
    folder = scratch()
    with servers.Server("apache39", f"admin.enableServer=false\npreAllocSize=64\ndataDir={folder}/data\ndataLogDir={folder}/log\n") as apache:
        with connected(f"127.0.0.1:{apache.port}") as client:
            client.create("/old", b"from Apache")
    (folder / "zoo.cfg").write_text("dataDir=/data\ndataLogDir=/datalog\nclientPort=2999\n")
    flags = [f"-v{folder}/data:/data", f"-v{folder}/log:/datalog", f"-v{folder}/zoo.cfg:/conf/zoo.cfg:ro"]
    expect("RK1503" in podman("run", "--rm", *flags, image(), fails=True), "root's volume is not named as the fault")
    run("chown", "-R", "1000:1000", folder)
    expect("RK1005" in podman("run", "--rm", "-eZOO_ENABLE_AUTH=yes", *flags, image(), fails=True), "it runs without the logins that were asked for")
    for found, written in (b"from Apache", b"newer"), (b"newer", b"newest"):
        start("heir", "-p2184:2999", *flags, ZOO_PORT_NUMBER=2000)
        healthy("heir")
        with connected("127.0.0.1:2184") as client:
            expect(client.get("/old")[0] == found, f"the znode is not {found}")
            client.set("/old", written)
        stop("heir")
    shutil.copytree(release.only("data/version-2.imported-*", folder), folder / "data/version-2", dirs_exist_ok=True)
    expect("RK1604" in podman("run", "--rm", *flags, image(), fails=True), "a restore is ignored")
    shutil.rmtree(folder / "data/version-2")
    start("heir", "-p2184:2999", *flags, ZOO_PORT_NUMBER=2000)
    healthy("heir")
    with connected("127.0.0.1:2184") as client:
        expect(client.get("/old")[0] == b"newest", "Apache's old files count again")
    stop("heir")


def only_the_data_volume_is_named():
    image()
    for version in range(2):
        start("single", "-p2186:2181", "-vsingle:/data")
        healthy("single")
        with connected("127.0.0.1:2186") as client:
            client.set("/", b"", version)
        podman("rm", "-fv", "single")


def a_mounted_access_file_is_enforced_and_reloaded():
    (folder := scratch()).chmod(0o755)
    (folder / "access.toml").write_text('[subtrees]\n"/" = []\n')
    start("rules", "-p2185:2181", f"-v{folder}:/rules:ro", RINGKEEPER_ACCESS_FILE="/rules/access.toml")
    healthy("rules")
    with connected("127.0.0.1:2185") as client:
        (attempt := client.create_async("/app")).wait()
        expect(isinstance(attempt.exception, NoAuthError), "the rules are not enforced")
        (folder / "access.toml").write_text('[subtrees]\n"/" = []\n"/app" = ["world:anyone:c"]\n')
        podman("kill", "--signal=HUP", "rules")
        until("the reload", lambda: "settings reloaded" in log_of("rules"))
        client.create("/app")
    stop("rules")


def three_pods_are_killed_emptied_and_rolled():
    ids = 1, 2, 3

    def member(n):
        """The first one is told in Bitnami's words."""
        official = {"ZOO_MY_ID": n, "ZOO_SERVERS": " ".join(f"server.{n}=pod{n}:2888:3888;2181" for n in ids)}
        bitnami = {"ZOO_SERVER_ID": n, "ZOO_SERVERS": ",".join(f"pod{n}:2888:3888" for n in ids), "ALLOW_ANONYMOUS_LOGIN": "yes"}
        volumes = [f"-vdata{n}:/bitnami/zookeeper"] if n == 1 else [f"-vdata{n}:/data", f"-vlog{n}:/datalog"]
        podman("pod", "create", "--replace", "--name", f"pod{n}", "--network=ensemble", f"-p219{n}:2181")
        start(f"zk{n}", f"--pod=pod{n}", *volumes, ZOO_RECONFIG_ENABLED="yes", **(bitnami if n == 1 else official))

    # A bridge that podman makes changes its address when a pod comes or goes. The others then reach no name server for up to a minute.
    bridge = podman("network", "inspect", "--format={{.NetworkInterface}}", "ensemble").strip()
    run("sh", "-ec", f"ip link add {bridge} address 02:00:00:00:00:01 up type bridge; ip address add 10.89.0.1/24 dev {bridge}")
    member(1)
    expect("RK1505" in podman("exec", "zk1", "ringkeeper", "health", "--wait", "5", fails=True), "healthy without a quorum")
    member(2)
    member(3)
    [leader] = [n for n in ids if "leader" in healthy(f"zk{n}")]
    with writing(",".join(f"127.0.0.1:219{n}" for n in ids)) as written:
        podman("kill", f"zk{leader}")
        podman("pod", "rm", "-f", f"pod{leader}")
        podman("volume", "rm", "-f", f"data{leader}", f"log{leader}")
        member(leader)
        healthy(f"zk{leader}")
        for n in ids:
            stop(f"zk{n}")
            member(n)
            healthy(f"zk{n}")
    for n in ids:
        with connected(f"127.0.0.1:219{n}") as client:
            expect(all(map(client.exists, written)), f"member {n} lacks writes")
    podman("pod", "rm", "-af", "-t0")
    return f"{len(written)} writes and the session kept"


def checks():
    return named(as_the_manual_says, with_the_official_variables_and_dockers_answer_to_io_uring, with_bitnamis_variables,
                 a_mounted_configuration_wins_and_apaches_volume_is_taken_over, only_the_data_volume_is_named,
                 a_mounted_access_file_is_enforced_and_reloaded,
                 three_pods_are_killed_emptied_and_rolled)
