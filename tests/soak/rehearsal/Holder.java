// Three clients contend for Curator's lock. Prints the lines that applications.py describes, and ends with its standard input.

import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryForever;

public class Holder {
    public static void main(String[] arguments) throws Exception {
        var clients = new CuratorFramework[3];
        for (int at = 0; at < clients.length; at++) {
            var client = clients[at] = CuratorFrameworkFactory.newClient(arguments[0], 30_000, 15_000, new RetryForever(200));
            new Thread(() -> contend(client)).start();
        }
        System.in.read();
        for (var client : clients) client.close();
        System.exit(0);
    }

    static void contend(CuratorFramework client) {
        var changes = new AtomicInteger();
        client.getConnectionStateListenable().addListener((ignored, state) -> {
            changes.incrementAndGet();
            if (state == ConnectionState.LOST) System.out.println("expired");
        });
        client.start();
        while (true) {
            try {
                Thread.sleep(100);
                var lock = new InterProcessMutex(client, "/app/locks/curator");
                int before = changes.get();
                if (!lock.acquire(60, TimeUnit.SECONDS)) continue;
                long from = System.nanoTime(), until = from;
                for (long now = from; changes.get() == before && now - from < 1e9; now = System.nanoTime()) {
                    until = now;
                    Thread.sleep(50);
                }
                if (until > from) System.out.println("held " + from / 1e9 + " " + until / 1e9);
                lock.release();
            } catch (Exception error) {
                System.err.println(error);
            }
        }
    }
}
