// A server process that looks like a peer in this JVM. What the tests read of it is what it answers to `srvr` and `conf`.
package org.apache.zookeeper.test;

import java.io.IOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.zookeeper.server.quorum.MultipleAddresses;
import org.apache.zookeeper.server.quorum.QuorumPeer;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;
import org.apache.zookeeper.server.quorum.flexible.QuorumMaj;
import org.apache.zookeeper.server.quorum.flexible.QuorumVerifier;

class Remote extends QuorumPeer {
    private static final String DIGEST = "zookeeper.DigestAuthenticationProvider.superDigest";

    final Remote peer = this;
    // The tests only ask which of them is not null.
    Object leader, follower, observer;

    private final long id;
    private final Path config;
    private boolean isRunning, mayReconfigure;
    private int port;
    private QuorumVerifier members = new QuorumMaj(Map.of());
    // Its last line: a server that was removed has none.
    private QuorumServer line;

    Remote(int id, Path folder, String settings) throws IOException {
        this.id = id;
        Path data = Files.createDirectory(folder.resolve("data" + id));
        Files.writeString(data.resolve("myid"), id + "\n");
        config = Files.writeString(folder.resolve(id + ".conf"), "dataDir=" + data + "\n" + settings);
    }

    /** With the two settings that the tests have made in this JVM. */
    void launch() throws IOException {
        mayReconfigure = QuorumPeerConfig.isReconfigEnabled();
        String rest = Files.readString(config).replaceAll("reconfigEnabled=.*\n", "");
        Files.writeString(config, "reconfigEnabled=" + mayReconfigure + "\n" + rest);
        script("start");
        isRunning = true;
    }

    void kill() {
        isRunning = false;
        script("stop");
    }

    private void script(String verb) {
        ProcessBuilder script = new ProcessBuilder(System.getenv("ZKROOT") + "/bin/zkServer.sh", verb, config.toString()).inheritIO();
        if (System.getProperty(DIGEST) != null) {
            script.environment().put("SERVER_JVMFLAGS", "-D" + DIGEST + "=" + System.getProperty(DIGEST));
        }
        try {
            if (script.start().onExit().join().exitValue() != 0) {
                throw new IOException("it has failed");
            }
        } catch (IOException reason) {
            throw new AssertionError(verb + " " + config, reason);
        }
    }

    /** A server tells nothing during an election, so this waits until it serves. */
    void look() {
        leader = follower = observer = null;
        long deadline = System.nanoTime() + ClientBase.CONNECTION_TIMEOUT * 1_000_000L;
        while (isRunning) {
            try {
                findPort();
                String mode = find("Mode: (\\w+)", word("srvr"));
                members = configFromString(find("(?s)membership: *\n(.*)", word("conf")));
                line = members.getAllMembers().getOrDefault(id, line);
                leader = mode.equals("leader") ? this : null;
                follower = mode.equals("follower") ? this : null;
                observer = mode.equals("observer") ? this : null;
                return;
            } catch (IOException | QuorumPeerConfig.ConfigException reason) {
                if (System.nanoTime() > deadline) {
                    throw new AssertionError("server " + id + " does not serve", reason);
                }
                LockSupport.parkNanos(100_000_000);
            }
        }
    }

    /** Its own files say where it listens now. */
    private void findPort() throws IOException {
        String text = Files.readString(config);
        if (text.contains("dynamicConfigFile=")) {
            text = Files.readString(Path.of(find("dynamicConfigFile=(.*)", text)));
        }
        if (text.contains("server." + id + "=")) {
            port = Integer.parseInt(find("(?m)^server\\." + id + "=.*:(\\d+)$", text));
        }
    }

    private String word(String word) throws IOException {
        try (Socket link = new Socket("127.0.0.1", port)) {
            link.setSoTimeout(5000);
            link.getOutputStream().write(word.getBytes());
            return new String(link.getInputStream().readAllBytes());
        }
    }

    private static String find(String pattern, String text) throws IOException {
        Matcher found = Pattern.compile(pattern).matcher(text);
        if (!found.find()) {
            throw new IOException("no " + pattern + " in: " + text);
        }
        return found.group(1);
    }

    @Override
    public int getClientPort() {
        return port;
    }

    @Override
    public MultipleAddresses getQuorumAddress() {
        return line.addr;
    }

    @Override
    public MultipleAddresses getElectionAddress() {
        return line.electionAddr;
    }

    @Override
    public QuorumVerifier getQuorumVerifier() {
        return members;
    }

    @Override
    public ServerState getPeerState() {
        return leader != null ? ServerState.LEADING
            : follower != null ? ServerState.FOLLOWING
            : observer != null ? ServerState.OBSERVING : ServerState.LOOKING;
    }

    /** What it was started with. No client can ask: the leader's setting decides the answer. */
    @Override
    public boolean isReconfigEnabled() {
        return mayReconfigure;
    }
}
