// Takes a lock or the leadership with one of Curator's recipes, and keeps it until a line comes on standard input.
// The arguments are the server, the path and the recipe. It prints "waits" if it has queued and is not first after a second.

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.retry.RetryOneTime;

public class Contend {
    public static void main(String[] arguments) throws Exception {
        try (var client = CuratorFrameworkFactory.newClient(arguments[0], new RetryOneTime(100))) {
            client.start();
            var path = arguments[1];
            var held = new CompletableFuture<Boolean>();
            new Thread(() -> {
                try {
                    acquire(client, path, arguments[2]);
                    held.complete(true);
                } catch (Exception error) {
                    held.completeExceptionally(error);
                }
            }).start();
            while (client.getChildren().forPath(path).size() < 2) {
                Thread.sleep(10);
            }
            if (!held.copy().completeOnTimeout(false, 1, TimeUnit.SECONDS).get()) {
                System.out.println("waits");
            }
            held.get();
            System.out.println("held");
            System.in.read();
        }
        System.exit(0);
    }

    static void acquire(CuratorFramework client, String path, String recipe) throws Exception {
        switch (recipe) {
            case "mutex" -> new InterProcessMutex(client, path).acquire();
            case "read" -> new InterProcessReadWriteLock(client, path).readLock().acquire();
            case "write" -> new InterProcessReadWriteLock(client, path).writeLock().acquire();
            case "latch" -> {
                var latch = new LeaderLatch(client, path);
                latch.start();
                latch.await();
            }
            case "selector" -> {
                var leads = new CompletableFuture<Void>();
                new LeaderSelector(client, path, new LeaderSelectorListenerAdapter() {
                    @Override
                    public void takeLeadership(CuratorFramework ignored) throws Exception {
                        leads.complete(null);
                        Thread.sleep(Long.MAX_VALUE);
                    }
                }).start();
                leads.get();
            }
            default -> throw new IllegalArgumentException(recipe);
        }
    }
}
