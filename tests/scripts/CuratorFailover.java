import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.CreateMode;

/**
 * Clients that each stay with one server, lead a latch of their own, and write all the time.
 *
 * <p>Each line of the input is {@code open SERVER}, {@code check SERVER} or {@code close SERVER}. The program waits
 * for two more writes of that server's client, and prints a line with the problems that the client has had so far.
 */
public final class CuratorFailover {
    private static final int WAIT_SECONDS = 30;

    private final Set<String> problems = ConcurrentHashMap.newKeySet();
    private final Semaphore writes = new Semaphore(0);
    private final CuratorFramework client;
    private final LeaderLatch latch;
    private final Thread writer;
    private volatile boolean closing;

    private CuratorFailover(String server) throws Exception {
        client = CuratorFrameworkFactory.builder().connectString(server).ensembleTracker(false)
                .sessionTimeoutMs(20000).retryPolicy(new RetryOneTime(100)).build();
        client.getConnectionStateListenable().addListener((ignored, state) -> {
            if (state != ConnectionState.CONNECTED) {
                problems.add(state.name());
            }
        });
        client.start();
        client.blockUntilConnected(WAIT_SECONDS, TimeUnit.SECONDS);
        String path = client.create().withMode(CreateMode.PERSISTENT_SEQUENTIAL).forPath("/client-");
        latch = new LeaderLatch(client, path);
        latch.start();
        latch.await(WAIT_SECONDS, TimeUnit.SECONDS);
        writer = new Thread(() -> write(path));
        writer.start();
    }

    public static void main(String[] args) throws Exception {
        Map<String, CuratorFailover> clients = new HashMap<>();
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] words = line.split(" ");
                if (words[0].equals("open")) {
                    clients.put(words[1], new CuratorFailover(words[1]));
                }
                String problems = clients.get(words[1]).check();
                if (words[0].equals("close")) {
                    clients.remove(words[1]).close();
                }
                System.out.println(problems);
            }
        } catch (Exception e) {
            e.printStackTrace();
        }
        System.exit(0);
    }

    /** Bypasses Curator's retries. The version reveals a write that was lost or applied twice. */
    private void write(String path) {
        try {
            for (int version = 0; !closing; version++) {
                client.getZookeeperClient().getZooKeeper().setData(path, new byte[0], version);
                writes.release();
                Thread.sleep(2);
            }
        } catch (Exception e) {
            problems.add(e.toString());
        }
    }

    private String check() throws Exception {
        writes.drainPermits();
        if (!writer.isAlive() || !writes.tryAcquire(2, WAIT_SECONDS, TimeUnit.SECONDS)) {
            problems.add("no writes");
        }
        if (!latch.hasLeadership()) {
            problems.add("no leadership");
        }
        return problems.toString();
    }

    private void close() throws Exception {
        closing = true;
        writer.join();
        latch.close();
        client.close();
    }
}
