import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.retry.RetryForever;

/** Takes three recipes of Curator, prints its session, and holds them until its input ends. */
public class Holder {
    public static void main(String[] args) throws Exception {
        try (CuratorFramework client = CuratorFrameworkFactory.builder().connectString(args[0]).ensembleTracker(false)
                .defaultData("scheduler-0".getBytes()).retryPolicy(new RetryForever(100)).build()) {
            client.start();
            new InterProcessMutex(client, "/locks/schema-migration").acquire();
            new InterProcessReadWriteLock(client, "/locks/price-list").readLock().acquire();
            LeaderLatch latch = new LeaderLatch(client, "/services/scheduler", "scheduler-0");
            latch.start();
            latch.await();
            System.out.println("0x" + Long.toHexString(client.getZookeeperClient().getZooKeeper().getSessionId()));
            System.in.read();
        }
    }
}
