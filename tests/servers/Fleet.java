import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;

/** Fleet HOSTS COUNT: for each line of input, prints how many sessions are connected, and how many have expired. */
public class Fleet {
    public static void main(String[] words) throws Exception {
        List<ZooKeeper> clients = new ArrayList<>();
        AtomicInteger expired = new AtomicInteger();
        for (int number = 0; number < Integer.parseInt(words[1]); number++) {
            clients.add(new ZooKeeper(words[0], 40_000, event -> expired.addAndGet(event.getState() == KeeperState.Expired ? 1 : 0)));
        }
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            System.out.println(clients.stream().filter(it -> it.getState().isConnected()).count() + " " + expired);
        }
        System.exit(0);
    }
}
