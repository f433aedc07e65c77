import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.ZooDefs.OpCode;
import org.apache.zookeeper.server.Request;
import org.apache.zookeeper.server.RequestProcessor;
import org.apache.zookeeper.server.quorum.CommitProcessor;

/** Commits a write after Apache's commit thread has found its queue empty and before it sleeps. The argument: seconds to wait. */
public final class MissedWakeUp implements RequestProcessor {
    private final CountDownLatch applied = new CountDownLatch(1);

    @Override
    public void processRequest(Request request) {
        applied.countDown();
    }

    @Override
    public void shutdown() {}

    public static void main(String[] arguments) throws InterruptedException {
        MissedWakeUp next = new MissedWakeUp();
        CommitProcessor processor = new CommitProcessor(next, "1", true, null);
        synchronized (processor) {
            processor.start();
            while (processor.getState() != Thread.State.BLOCKED) {
                Thread.sleep(1);
            }
            processor.commit(new Request(1, 1, OpCode.setData, null, null, 1));
        }
        System.out.println(next.applied.await(Long.parseLong(arguments[0]), TimeUnit.SECONDS) ? "applied" : "not applied");
        System.exit(0);
    }
}
