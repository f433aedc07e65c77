// Asks for reconfigurations with Apache's Java client. reconfig.py describes the lines that it reads and prints.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.admin.ZooKeeperAdmin;
import org.apache.zookeeper.data.Stat;

public class Reconfig {
    static String given(String word) {
        return word.equals("-") ? null : word;
    }

    static String ask(String[] words) throws Exception {
        CountDownLatch changed = new CountDownLatch(1);
        try (ZooKeeperAdmin admin = new ZooKeeperAdmin(words[0], 30000, event -> {
            if (event.getType() == EventType.NodeDataChanged) changed.countDown();
        })) {
            if (given(words[1]) != null) admin.addAuthInfo("digest", words[1].getBytes());
            Stat stat = new Stat();
            admin.getConfig(true, stat);
            byte[] text = admin.reconfigure(given(words[2]), given(words[3]), given(words[4]), Long.parseLong(words[5]), stat);
            int fired = changed.await(20, TimeUnit.SECONDS) ? 1 : 0;
            return String.format("0 %d %d %x %s", fired, stat.getVersion(), stat.getMzxid(), new String(text).replace('\n', ' '));
        } catch (KeeperException refused) {
            return "" + refused.code().intValue();
        }
    }

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) System.out.println("= " + ask(line.split("\t", -1)));
    }
}
