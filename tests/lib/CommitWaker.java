import org.apache.zookeeper.server.quorum.CommitProcessor;

/**
 * A Java agent for Apache 3.8.0, whose commit thread can miss a wake-up and then applies nothing until the next request
 * (ZOOKEEPER-4537). The agent only wakes that thread. A request would do that too, but could hide a COMMIT that a leader holds back.
 */
public final class CommitWaker {
    private static final long PERIOD_MS = 200;

    public static void premain(String arguments) {
        Thread waker = new Thread(CommitWaker::run, "CommitWaker");
        waker.setDaemon(true);
        waker.start();
    }

    private static void run() {
        while (true) {
            try {
                Thread.sleep(PERIOD_MS);
            } catch (InterruptedException stopped) {
                return;
            }
            // Each election starts a new commit thread.
            Thread[] threads = new Thread[Thread.activeCount()];
            Thread.enumerate(threads);
            for (Thread thread : threads) {
                if (thread instanceof CommitProcessor) {
                    synchronized (thread) {
                        thread.notifyAll();
                    }
                }
            }
        }
    }
}
