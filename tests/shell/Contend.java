// Holds Curator's lock at the path of the second argument, from when it gets it until a line comes on standard input.

import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;

public class Contend {
    public static void main(String[] arguments) throws Exception {
        try (var client = CuratorFrameworkFactory.newClient(arguments[0], new RetryOneTime(100))) {
            client.start();
            var lock = new InterProcessMutex(client, arguments[1]);
            System.out.println("free: " + lock.acquire(1, java.util.concurrent.TimeUnit.MILLISECONDS));
            lock.acquire();
            System.out.println("held");
            System.in.read();
        }
    }
}
