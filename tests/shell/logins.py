"""Every way to log in, for the shell and for zkCli.sh."""

import skips
from realm import Realm
from relay import Relay
from rig import CERTIFICATES, LOGINS, SASL, Running, has, servers


def passwords(rig):
    rig.shell("--user", "me", "ls", code=2)
    rig.shell("--login", "sasl", "--user", "me", "ls", RINGKEEPER_PASSWORD="wrong", code=6)
    has(rig.shell("--login", "sasl", "--user", "me", "whoami", RINGKEEPER_PASSWORD="my secret").out, "sasl\tme")
    # The next connection has the same identities.
    line = Relay(rig.port)
    cli = Running(rig, ["zkCli.sh", "-server", line.address], CLIENT_JVMFLAGS=f"-Djava.security.auth.login.config={LOGINS}/client.conf")
    cli.send("addauth digest you:secret\nsync /\n")
    cli.says("Sync is OK")
    line.cut()
    cli.says("Disconnected")
    cli.send("whoami\nquit\n")
    cli.ends()
    has(cli.text(), "sasl: me")
    has(cli.text(), "digest: you")


def tls(rig):
    server = f"localhost:{rig.secure_port}"
    secure = ["-s", server, "--key-store", CERTIFICATES / "client.pem", "--trust-store", CERTIFICATES / "authority.pem"]
    has(rig.shell(*secure, "whoami").out, "x509\t.*CN=")
    has(rig.shell("word", "srvr", *secure).out, "Mode: ")
    rig.shell(*secure, "create", "/tls", "-f", "-", input=b"x" * 900_000)
    has(rig.shell(*secure, "cat", "/tls").out, "^x{900000}$")
    rig.shell(*secure[:-1], CERTIFICATES / "alone.pem", "ls", code=7)
    settings = ["zookeeper.client.secure=true"]
    for store, file in ("keyStore", "client.jks"), ("trustStore", "trust.jks"):
        settings += [f"zookeeper.ssl.{store}.location={CERTIFICATES / file}", f"zookeeper.ssl.{store}.password=secret"]
    (rig.folder / "client.properties").write_text("\n".join(settings))
    has(rig.run("zkCli.sh", "-server", server, "-client-configuration", "client.properties", "whoami").out, "x509: ")
    # The certificate does not name this address.
    (rig.folder / "tls.cfg").write_text(f"secureClientPort={rig.secure_port}\nsecureClientPortAddress=127.0.0.2")
    has(rig.run("zkServer.sh", "status", "./tls.cfg", CLIENT_JVMFLAGS=" ".join(f"-D{it}" for it in settings)).out, "SSL: true.\nMode: ")


def kerberos(rig):
    skips.need("kerberos", "pykerberos")
    with Realm(["alice", "zookeeper/localhost"]) as realm:
        login = rig.folder / "kerberos.conf"
        login.write_text(realm.section("Server", "zookeeper/localhost") + realm.section("Client", "alice"))
        flags = [*realm.flags, f"-Djava.security.auth.login.config={login}"]
        env = realm.environment | {"KRB5CCNAME": f"{rig.folder}/tickets"}
        rig.run("kinit", "-kt", realm.keytab("alice"), "alice", **env)
        for target in "ringkeeper", "apache39":
            with servers.Server(target, f"admin.enableServer=false\n{SASL}", flags) as server:
                words = ["-s", f"localhost:{server.port}", "--login", "kerberos", "whoami"]
                has(rig.shell(*words, **env).out, "sasl\talice")
                has(rig.shell(*words, "--user", "alice", "--keytab", realm.keytab("alice"), **realm.environment).out, "sasl\talice")
                rig.shell(*words, code=6, **env | {"KRB5CCNAME": f"{rig.folder}/none"})
                has(rig.run("zkCli.sh", "-server", words[1], "whoami", CLIENT_JVMFLAGS=" ".join(flags)).out, "sasl: alice")
