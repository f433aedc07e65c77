import java.io.Closeable;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.Arrays;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.ha.BadFencingConfigurationException;
import org.apache.hadoop.ha.FenceMethod;
import org.apache.hadoop.ha.HAServiceProtocol;
import org.apache.hadoop.ha.HAServiceStatus;
import org.apache.hadoop.ha.HAServiceTarget;
import org.apache.hadoop.ha.HealthCheckFailedException;
import org.apache.hadoop.ha.NodeFencer;
import org.apache.hadoop.ha.ZKFailoverController;
import org.apache.hadoop.security.authorize.PolicyProvider;

/**
 * Hadoop's failover controller, with a stand-in for the NameNode. Arguments: HOSTS USER:PASSWORD NAME PORT [OPTION...].
 * The options are those of `hdfs zkfc`. At the end of the input the stand-in stops, and the controller leaves the election.
 */
public class Controller extends ZKFailoverController {
    static final Configuration SETTINGS = new Configuration();
    static final Service SERVICE = new Service();
    static String ownName;
    static InetSocketAddress ownAddress;

    public static void main(String[] args) throws Exception {
        SETTINGS.set(ZK_QUORUM_KEY, args[0]);
        SETTINGS.set(ZK_AUTH_KEY, "digest:" + args[1]);
        SETTINGS.set("fencing", Fence.class.getName());
        ownName = args[2];
        ownAddress = new InetSocketAddress("127.0.0.1", Integer.parseInt(args[3]));
        var controller = new Controller();
        String[] options = Arrays.copyOfRange(args, 4, args.length);
        if (options.length == 0) {
            new Thread(controller::stopAtEndOfInput).start();
        }
        int code = 1;
        try {
            code = controller.run(options);
        } catch (Throwable error) {
            error.printStackTrace();
        }
        System.exit(code);
    }

    Controller() {
        super(SETTINGS, new Target(ownName));
    }

    void stopAtEndOfInput() {
        try {
            System.in.readAllBytes();
            SERVICE.isStopped = true;
            // The second check begins after the controller has acted on the first.
            while (SERVICE.failedChecks < 2) {
                Thread.sleep(50);
            }
            System.exit(0);
        } catch (IOException | InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    @Override protected byte[] targetToData(HAServiceTarget target) { return ((Target) target).name.getBytes(); }
    @Override protected HAServiceTarget dataToTarget(byte[] data) { return new Target(new String(data)); }
    @Override protected void loginAsFCUser() {}
    @Override protected void checkRpcAdminAccess() {}
    @Override protected InetSocketAddress getRpcAddressToBindTo() { return ownAddress; }
    @Override protected PolicyProvider getPolicyProvider() { return null; }
    @Override protected List<HAServiceTarget> getAllOtherNodes() { return List.of(); }
    @Override protected boolean isSSLEnabled() { return false; }
    @Override protected String getScopeInsideParentNode() { return "warehouse"; }

    static class Target extends HAServiceTarget {
        final String name;

        Target(String name) { this.name = name; }

        @Override public InetSocketAddress getAddress() { return ownAddress; }
        @Override public InetSocketAddress getZKFCAddress() { return ownAddress; }
        @Override public void checkFencingConfigured() {}
        @Override public boolean isAutoFailoverEnabled() { return true; }
        @Override public String toString() { return name; }
        @Override public HAServiceProtocol getHealthMonitorProxy(Configuration settings, int timeout, int retries) { return SERVICE; }

        /** The controller calls another node only to fence it, and the test has killed that node by then. */
        @Override public HAServiceProtocol getProxy(Configuration settings, int timeout) throws IOException {
            if (!name.equals(ownName)) {
                throw new IOException(name + " does not answer");
            }
            return SERVICE;
        }

        @Override public NodeFencer getFencer() {
            try {
                return NodeFencer.create(SETTINGS, "fencing");
            } catch (BadFencingConfigurationException error) {
                throw new IllegalStateException(error);
            }
        }
    }

    public static class Fence implements FenceMethod {
        @Override public void checkArgs(String args) {}

        @Override public boolean tryFence(HAServiceTarget target, String args) {
            System.out.println("fenced " + target);
            return true;
        }
    }

    static class Service implements HAServiceProtocol, Closeable {
        volatile HAServiceState state = HAServiceState.STANDBY;
        volatile boolean isStopped;
        volatile int failedChecks;

        @Override public void transitionToActive(StateChangeRequestInfo request) { enter(HAServiceState.ACTIVE); }
        @Override public void transitionToStandby(StateChangeRequestInfo request) { enter(HAServiceState.STANDBY); }
        @Override public void transitionToObserver(StateChangeRequestInfo request) { enter(HAServiceState.OBSERVER); }
        @Override public HAServiceStatus getServiceStatus() { return new HAServiceStatus(state).setReadyToBecomeActive(); }
        @Override public void close() {}

        @Override public void monitorHealth() throws HealthCheckFailedException {
            if (isStopped) {
                failedChecks++;
                throw new HealthCheckFailedException("stopped");
            }
        }

        void enter(HAServiceState next) {
            state = next;
            System.out.println("became " + next);
        }
    }
}
