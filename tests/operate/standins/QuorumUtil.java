// Stands in for Apache's class of this name: the same ensemble of 2n+1, but of processes.
package org.apache.zookeeper.test;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.apache.zookeeper.PortAssignment;

class QuorumUtil {
    final int ALL;
    boolean disableJMXTest;
    private final List<Remote> servers = new ArrayList<>();

    QuorumUtil(int n) {
        ALL = 2 * n + 1;
        String lines = "";
        for (int id = 1; id <= ALL; id++) {
            lines += "server.%d=127.0.0.1:%d:%d:participant;127.0.0.1:%d\n"
                .formatted(id, PortAssignment.unique(), PortAssignment.unique(), PortAssignment.unique());
        }
        try {
            Path folder = Files.createTempDirectory(Path.of(System.getenv("ZKROOT")), "ensemble");
            for (int id = 1; id <= ALL; id++) {
                servers.add(new Remote(id, folder, "tickTime=2000\ninitLimit=3\nsyncLimit=3\n" + lines));
            }
        } catch (IOException reason) {
            throw new AssertionError(reason);
        }
    }

    /** The tests read fields of a peer, so the server is asked now. */
    Remote getPeer(int id) {
        Remote server = servers.get(id - 1);
        server.look();
        return server;
    }

    void startAll() throws IOException {
        shutdownAll();
        for (Remote server : servers) {
            server.launch();
        }
        servers.forEach(Remote::look);
    }

    void restart(int id) throws IOException {
        servers.get(id - 1).launch();
        getPeer(id);
    }

    void shutdown(int id) {
        servers.get(id - 1).kill();
    }

    void shutdownAll() {
        servers.forEach(Remote::kill);
    }

    void tearDown() {
        shutdownAll();
    }
}
