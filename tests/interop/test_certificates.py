"""Clients' certificates of many kinds, each shown to Apache 3.9 and to ringkeeper. The verdicts differ only as differences.md says."""

import contextlib
import socket
import ssl
from pathlib import Path

import pytest
import wire
from common import BINARY, expect, run, scratch, servers, until

AUTHORITY = "basicConstraints=critical,CA:true\nkeyUsage=critical,keyCertSign,cRLSign\n"
POLICY = "certificatePolicies=1.2.3.4\npolicyConstraints=requireExplicitPolicy:0"
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:"
# The verdicts of Apache and of ringkeeper.
BOTH, NEITHER, ONLY_APACHE = [True, True], [False, False], [True, False]


def issue(name, issuer, extensions="", key="client.key", request="", signing="", subject=None):
    """Writes NAME.pem: the certificate, its chain without the root, and its key."""
    Path("extensions").write_text(extensions or "basicConstraints=CA:false")
    asked = run("openssl", "req", "-new", "-key", key, "-subj", f"/CN={subject or name}", *request.split())
    signer = f"-CA {issuer}.pem" if issuer else f"-key {key}"
    certificate = run(*f"openssl x509 -req -extfile extensions -days 30 {signer} {signing}".split(), input=asked)
    between = Path("between.crt").read_text() if issuer == "between" else ""
    Path(f"{name}.crt").write_text(certificate)
    Path(f"{name}.pem").write_text(certificate + between + Path(key).read_text())
    return name


def client(extensions="", below=None, issuer="root", **more):
    """`below`: the extensions of an authority between the root and the client."""
    return lambda: issue("kafka", issue("between", "root", AUTHORITY + below, "between.key") if below else issuer, extensions, **more)


def within(kind, name, rule="permitted"):
    return client(f"subjectAltName={kind}:{name}", f"nameConstraints=critical,{rule};{kind}:corp.example")


CASES = {
    "an ordinary one": (BOTH, client()),
    "a key that signs": (BOTH, client("keyUsage=critical,digitalSignature")),
    "a key that only encrypts": (NEITHER, client("keyUsage=critical,keyEncipherment")),
    "the same, not critical": (NEITHER, client("keyUsage=keyEncipherment")),
    "a key that only signs certificates": (NEITHER, client(AUTHORITY)),
    "only for servers": (NEITHER, client("extendedKeyUsage=serverAuth")),
    "for any use": (BOTH, client("extendedKeyUsage=anyExtendedKeyUsage")),
    "nsCertType=client": (BOTH, client("nsCertType=client")),
    "nsCertType=server": (NEITHER, client("nsCertType=server")),
    "an unknown critical extension": (NEITHER, client("1.2.3.9=critical,ASN1:NULL")),
    "below an authority that may not sign certificates": (NEITHER, client(below="keyUsage=digitalSignature")),
    "below a certificate that is no authority": (NEITHER, client(below="basicConstraints=CA:false")),
    "with the required policy": (BOTH, client("certificatePolicies=1.2.3.4", POLICY)),
    "with any policy": (BOTH, client("certificatePolicies=2.5.29.32.0", POLICY)),
    "T-11: any policy, which is inhibited": (ONLY_APACHE, client("certificatePolicies=2.5.29.32.0", f"{POLICY}\ninhibitAnyPolicy=0")),
    "with another policy": (NEITHER, client("certificatePolicies=1.2.3.5", POLICY)),
    "without a policy": (NEITHER, client("", POLICY)),
    "with a policy that is mapped away": (NEITHER, client("certificatePolicies=1.2.3.4", f"{POLICY}\npolicyMappings=1.2.3.4:1.2.3.5")),
    "below inhibitPolicyMapping": (BOTH, client("", "policyConstraints=critical,inhibitPolicyMapping:0")),
    "a permitted URI": (BOTH, within("URI", "spiffe://corp.example/app")),
    "another URI": (NEITHER, within("URI", "spiffe://other.example/app")),
    "an excluded URI": (NEITHER, within("URI", "spiffe://corp.example/app", "excluded")),
    "a permitted host": (BOTH, within("DNS", "app.corp.example")),
    "another host": (NEITHER, within("DNS", "app.other.example")),
    "a permitted mailbox": (BOTH, within("email", "app@corp.example")),
    "another mailbox": (NEITHER, within("email", "app@other.example")),
    "a plain name below a root with constraints": (BOTH, client(issuer="bound")),
    "a plain name below another authority with constraints": (NEITHER, client(below="nameConstraints=critical,permitted;DNS:corp.example")),
    "RSA-PSS": (BOTH, client(signing=f"{PSS}digest")),
    "T-08: RSA-PSS with the longest salt": (ONLY_APACHE, client(signing=f"{PSS}max")),
    "T-09: the issuer in another string type": (ONLY_APACHE, client(issuer="printable")),
    "T-10: a host beyond its root's constraints": (ONLY_APACHE, client("subjectAltName=DNS:other.example", issuer="bound")),
    "T-11: a policy by mapping": (ONLY_APACHE, client("certificatePolicies=1.2.3.5", f"{POLICY}\npolicyMappings=1.2.3.4:1.2.3.5")),
    "a critical nsCertType": (NEITHER, client("nsCertType=critical,client")),
}


def gets_session(port, name):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations("root.crt")
    context.load_cert_chain(f"{name}.pem")
    with socket.create_connection(("127.0.0.1", port), 120) as plain:
        try:
            with context.wrap_socket(plain, server_hostname="127.0.0.1") as link:
                link.sendall(wire.frame(wire.connect_request()))
                return bool(link.recv(1))
        except (ssl.SSLError, ConnectionError):
            return False


def compare(ports, due, make):
    name = make()
    expect((verdicts := [gets_session(port, name) for port in ports]) == due, f"Apache and ringkeeper let it in: {verdicts}")


def test_check_config_names_the_differences(both):
    _, server = both
    expect("unlike Java, this server refuses" in (told := run(BINARY, "check-config", server.cfg)), told)
    for options, due in ({"issuer": "root", "signing": f"{PSS}max"}, "is signed by RSA-PSS"), ({"issuer": "printable"}, "names its issuer"):
        issue("server", extensions="subjectAltName=IP:127.0.0.1", **options)
        expect(f"CN=server {due}" in (told := run("sh", "-c", '"$0" check-config "$1" 2>&1; true', BINARY, server.cfg)), told)


@pytest.fixture(scope="module")
def folder():
    with contextlib.chdir(made := scratch()):
        yield made


@pytest.fixture(scope="module")
def both(folder):
    """The secure ports of Apache and ringkeeper, and the latter server."""
    servers.install("debian", "jars39")
    for name in "root", "bound", "between", "client":
        run("openssl", "genpkey", "-algorithm", "RSA", "-out", f"{name}.key")
    Path("printable.cnf").write_text("[req]\ndistinguished_name=name\nstring_mask=default\n[name]\n")
    issue("root", None, AUTHORITY, "root.key")
    issue("printable", None, AUTHORITY, "root.key", "-config printable.cnf", subject="root")
    issue("bound", None, f"{AUTHORITY}nameConstraints=critical,permitted;DNS:corp.example", "bound.key")
    issue("server", "root", "subjectAltName=IP:127.0.0.1")
    Path("trust.pem").write_text(Path("root.crt").read_text() + Path("bound.crt").read_text())
    settings = ("admin.enableServer=false\nserverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n"
                f"ssl.keyStore.location={folder}/server.pem\nssl.trustStore.location={folder}/trust.pem\n"
                "secureClientPortAddress=127.0.0.1\nsecureClientPort=")
    ports = servers.unused_ports(2)
    with servers.Server("apache39", f"{settings}{ports[0]}\n"), servers.Server("ringkeeper", f"{settings}{ports[1]}\n") as ours:
        until("Apache's secure port", lambda: listens(ports[0]))
        yield ports, ours


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_a_certificate_gets_its_verdict(both, case):
    compare(both[0], *case)


def listens(port):
    with socket.socket() as link:
        return link.connect_ex(("127.0.0.1", port)) == 0 and gets_session(port, client()())
