"""pytest plugin under which kazoo's own tests run against a server of our choice.

kazoo's harness starts three Apache servers with a Java command of its own. Here it gets one standalone server instead, started by
tests/lib/servers.py: the target is $KAZOO_TARGET (apache39, apache38 or ringkeeper). Every xdist worker has a server of its own.
As with kazoo's harness, each has a port for TLS. Certificates are those of tests/certificates, and the tests of Kerberos get a realm.
"""

import os
import shutil
import sys
import types
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "lib"))
for module in ("OpenSSL", "jks"):  # only wanted for certificates
    sys.modules.setdefault(module, types.ModuleType(module))

import kazoo_login  # noqa: E402
import pytest  # noqa: E402
import realm  # noqa: E402
import servers  # noqa: E402
from kazoo.testing import common  # noqa: E402

TARGET = os.environ["KAZOO_TARGET"]
CERTIFICATES = servers.REPOSITORY / "tests/certificates"
CLIENT_FILES = {"client_key": "client.pem", "client_cert": "client.pem", "ca_cert": "authority.pem"}
CONFIG = f"""tickTime=2000
maxClientCnxns=0
admin.enableServer=false
forceSync=no
preAllocSize=1024
authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory
secureClientPortAddress=127.0.0.1
ssl.keyStore.location={CERTIFICATES}/server.jks
ssl.keyStore.password=secret
ssl.trustStore.location={CERTIFICATES}/trust.jks
ssl.trustStore.password=secret
"""
JVM = ["-Dfile.encoding=UTF-8", "-Dreadonlymode.enabled=true"]
os.environ.setdefault("ZOOKEEPER_CLUSTER_SIZE", "1")
os.environ.setdefault("ZOOKEEPER_VERSION", "3.8.0")
os.environ.setdefault("ZOOKEEPER_PATH", "/usr/share/java")
os.environ["ZOOKEEPER_PORT_OFFSET"] = str(servers.unused_ports(1)[0])


@pytest.fixture(scope="class", autouse=True)
def kerberos(request):
    """The realm that kazoo's tests of GSSAPI expect, with their names."""
    if "GSSAPI" not in request.node.name:
        yield
        return
    service = "zookeeper/127.0.0.1"
    with realm.Realm(["client", service], "KAZOOTEST.ORG") as made, pytest.MonkeyPatch.context() as patch:
        made.keytab(service).rename(made.directory / "server.keytab")
        for name, value in dict(made.environment, KRB5_TEST_ENV=made.directory, KRB5CCNAME=made.directory / "tickets").items():
            patch.setenv(name, str(value))
        yield


def new_server(self):
    """A server with the settings and the login file that kazoo asks for."""
    secure, = servers.unused_ports(1)
    self.server_info = self.server_info._replace(secure_client_port=secure)
    entries = "".join(f"{entry}\n" for entry in (f"secureClientPort={secure}", *self.configuration_entries))
    flags = [*JVM, *self.java_system_properties]
    if self.jaas_config:
        login = Path(self.working_path) / "jaas.conf"
        login.parent.mkdir(exist_ok=True)
        login.write_text(self.jaas_config)
        flags.append(f"-Djava.security.auth.login.config={login}")
    return servers.Server(TARGET, CONFIG + entries, flags, "kazoo", self.client_port)


def run(self):
    """Starts the server of kazoo's ManagedZooKeeper, again with its old data after stop()."""
    if self._running:
        return
    server = getattr(self, "server", None)
    if server is None:
        self.server = server = new_server(self)
    else:
        server.launch()
    server.wait_until_serving()
    self._running = True


def stop(self):
    if self._running:
        self.server.kill()
        self._running = False


def reset(self):
    self.stop()
    if getattr(self, "server", None):
        shutil.rmtree(self.server.directory / "data", True)
        (self.server.directory / "data").mkdir()


def destroy(self):
    self.stop()
    if getattr(self, "server", None):
        self.server.stop()
        self.server = None
    shutil.rmtree(self.working_path, True)


kazoo_login.wait_for_first_request()
common.ManagedZooKeeper.run = run
common.ManagedZooKeeper.stop = stop
common.ManagedZooKeeper.reset = reset
common.ManagedZooKeeper.destroy = destroy
common.ManagedZooKeeper.get_logs = lambda self, num_lines=100: []
common.ZookeeperCluster.perform_ssl_certs_generation = lambda self: None
common.ZookeeperCluster.get_ssl_client_configuration = lambda self: {key: (CERTIFICATES / name).read_bytes() for key, name in CLIENT_FILES.items()}
