// The little that the tests use of two more helpers of Apache.
package org.apache.zookeeper.test;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;

class ClientBase {
    static final int CONNECTION_TIMEOUT = 30_000;

    static class CountdownWatcher implements Watcher {
        private final CountDownLatch connected = new CountDownLatch(1);

        @Override
        public void process(WatchedEvent event) {
            if (event.getState() == Event.KeeperState.SyncConnected) {
                connected.countDown();
            }
        }

        void waitForConnected(long millis) throws InterruptedException, TimeoutException {
            if (!connected.await(millis, TimeUnit.MILLISECONDS)) {
                throw new TimeoutException("no session");
            }
        }
    }
}

/** Only so that the cases with beans compile. */
class JMXEnv {
    static void ensureNone(String bean) {
        throw new UnsupportedOperationException(bean);
    }

    static Object ensureBeanAttribute(String bean, String attribute) {
        throw new UnsupportedOperationException(bean);
    }
}
