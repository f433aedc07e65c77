import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.UUID;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryForever;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;
import org.apache.curator.x.discovery.ServiceType;

/**
 * Curator's service discovery. Arguments: HOSTS USER:PASSWORD [INSTANCE].
 * With INSTANCE, it provides the service "pay". Without, it consumes that service. It stops at the end of its input.
 */
public class Discovery {
    public static void main(String[] args) throws Exception {
        try (var client = CuratorFrameworkFactory.builder().connectString(args[0]).authorization("digest", args[1].getBytes())
                .sessionTimeoutMs(10_000).connectionTimeoutMs(10_000).retryPolicy(new RetryForever(100)).build()) {
            client.start();
            client.blockUntilConnected();
            try (var discovery = ServiceDiscoveryBuilder.builder(String.class).client(client).basePath("/services").build()) {
                discovery.start();
                if (args.length > 2) {
                    discovery.registerService(new ServiceInstance<>("pay", UUID.randomUUID().toString(), "127.0.0.1", 1, null,
                            args[2], 0, ServiceType.DYNAMIC, null));
                    System.out.println("registered");
                    System.in.readAllBytes();
                } else {
                    consume(discovery);
                }
            }
        }
    }

    /** Prints the known instances whenever they change. */
    static void consume(ServiceDiscovery<String> discovery) throws Exception {
        var input = new Thread(() -> {
            try {
                System.in.readAllBytes();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        });
        input.setDaemon(true);
        input.start();
        try (var provider = discovery.serviceProviderBuilder().serviceName("pay").build()) {
            provider.start();
            for (String last = ""; input.isAlive(); input.join(100)) {
                String line = "instances " + provider.getAllInstances().stream().map(ServiceInstance::getPayload).sorted().toList();
                if (!line.equals(last)) {
                    System.out.println(line);
                    last = line;
                }
            }
            System.out.println("services " + discovery.queryForNames());
        }
    }
}
