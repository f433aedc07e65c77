import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;

/** For each line "SERVER PATH", ZooKeeper's client and Curator write until the next line, and tell what they have noticed. */
public class Writers {
    interface Write {
        int at(int version) throws Exception;
    }

    static final AtomicInteger lost = new AtomicInteger(), failed = new AtomicInteger();
    static final AtomicLong longest = new AtomicLong();
    static final AtomicBoolean writing = new AtomicBoolean();

    /** Each write demands the version of the one before, so one that is lost or done twice fails. */
    static Thread writer(Write write) throws Exception {
        int first = write.at(-1);
        Thread thread = new Thread(() -> {
            for (int version = first; writing.get(); ) {
                long began = System.nanoTime();
                try {
                    version = write.at(version);
                    longest.accumulateAndGet(System.nanoTime() - began, Math::max);
                    Thread.sleep(1);
                } catch (Exception error) {
                    failed.incrementAndGet();
                    return;
                }
            }
        });
        thread.start();
        return thread;
    }

    public static void main(String[] args) throws Exception {
        var lines = new java.util.Scanner(System.in);
        while (lines.hasNextLine()) {
            String[] words = lines.nextLine().split(" ");
            writing.set(true);
            try (ZooKeeper zk = new ZooKeeper(words[0], 30_000, event -> lost.addAndGet(event.getState() == KeeperState.Disconnected ? 1 : 0));
                    CuratorFramework curator = CuratorFrameworkFactory.newClient(words[0], 30_000, 30_000, new RetryNTimes(0, 0))) {
                curator.getConnectionStateListenable().addListener((it, state) -> lost.addAndGet(state.isConnected() ? 0 : 1));
                curator.start();
                curator.blockUntilConnected();
                Thread plain = writer(version -> zk.setData(words[1] + "/java", new byte[100], version).getVersion());
                Thread framed = writer(version -> curator.setData().withVersion(version).forPath(words[1] + "/curator").getVersion());
                System.out.println("writing");
                lines.nextLine();
                writing.set(false);
                plain.join();
                framed.join();
                System.out.println("noticed " + lost.getAndSet(0) + " " + failed.getAndSet(0) + " " + longest.getAndSet(0) / 1e6);
            }
        }
    }
}
