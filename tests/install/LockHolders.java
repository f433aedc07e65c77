import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryForever;

/** ADDRESS COUNT: each client holds a lock until the input ends. Then prints how many were lost. */
public class LockHolders {
    public static void main(String[] args) throws Exception {
        AtomicInteger lost = new AtomicInteger();
        for (int number = 0; number < Integer.parseInt(args[1]); number++) {
            CuratorFramework client = CuratorFrameworkFactory.builder().connectString(args[0]).ensembleTracker(false)
                    .sessionTimeoutMs(10_000).connectionTimeoutMs(10_000).retryPolicy(new RetryForever(100)).build();
            client.getConnectionStateListenable().addListener((it, state) -> {
                if (state == ConnectionState.LOST) {
                    System.out.println("loss " + lost.incrementAndGet() + " at " + java.time.Instant.now());
                }
            });
            client.start();
            new InterProcessMutex(client, "/locks/curator-" + number).acquire();
        }
        System.out.println("holding");
        System.in.read();
        System.out.println("lost " + lost);
        System.exit(0);
    }
}
