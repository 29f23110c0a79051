import java.nio.charset.StandardCharsets;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.nodes.GroupMember;
import org.apache.curator.framework.recipes.queue.DistributedDelayQueue;
import org.apache.curator.framework.recipes.queue.DistributedPriorityQueue;
import org.apache.curator.framework.recipes.queue.DistributedQueue;
import org.apache.curator.framework.recipes.queue.QueueBuilder;
import org.apache.curator.framework.recipes.queue.QueueConsumer;
import org.apache.curator.framework.recipes.queue.QueueSerializer;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.framework.recipes.shared.SharedCount;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryOneTime;

/**
 * Uses Curator's queues, counters and groups on the server {@code args[0]}.
 *
 * <p>{@code write}: fills them below /curator, joins a group, prints "ready", and stays until its input ends.
 *
 * <p>{@code read}: takes what another process has written below /ours, and prints it.
 */
public final class CuratorState {
    private static final int WAIT_S = 30;

    private CuratorState() {
    }

    private static final QueueSerializer<String> TEXT = new QueueSerializer<>() {
        @Override
        public byte[] serialize(String item) {
            return item.getBytes(StandardCharsets.UTF_8);
        }

        @Override
        public String deserialize(byte[] bytes) {
            return new String(bytes, StandardCharsets.UTF_8);
        }
    };

    public static void main(String[] args) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(args[0], 20000, 20000, new RetryOneTime(100));
        client.start();
        if (!client.blockUntilConnected(WAIT_S, TimeUnit.SECONDS)) {
            throw new IllegalStateException("not connected");
        }
        if (args[1].equals("write")) {
            write(client);
        } else {
            read(client);
        }
        client.close();
    }

    private static void write(CuratorFramework client) throws Exception {
        DistributedQueue<String> queue = QueueBuilder.builder(client, null, TEXT, "/curator/queue").buildQueue();
        queue.start();
        queue.put("a");
        queue.flushPuts(WAIT_S, TimeUnit.SECONDS);
        queue.put("b");
        queue.flushPuts(WAIT_S, TimeUnit.SECONDS);
        DistributedPriorityQueue<String> ranked =
            QueueBuilder.builder(client, null, TEXT, "/curator/ranked").buildPriorityQueue(0);
        ranked.start();
        ranked.put("second", 5);
        ranked.put("first", -1);
        ranked.flushPuts(WAIT_S, TimeUnit.SECONDS);
        DistributedDelayQueue<String> delayed =
            QueueBuilder.builder(client, null, TEXT, "/curator/delayed").buildDelayQueue();
        delayed.start();
        long now = System.currentTimeMillis();
        delayed.put("later", now + 500);
        delayed.put("now", now);
        delayed.flushPuts(WAIT_S, TimeUnit.SECONDS);
        new SimpleDistributedQueue(client, "/curator/simple").offer(TEXT.serialize("simple"));
        SharedCount count = new SharedCount(client, "/curator/count", 0);
        count.start();
        count.setCount(7);
        new DistributedAtomicLong(client, "/curator/long", new RetryOneTime(100)).add(1L << 40);
        GroupMember member = new GroupMember(client, "/curator/group", "java", TEXT.serialize("hello"));
        member.start();
        while (client.checkExists().forPath("/curator/group/java") == null) {
            Thread.sleep(10);
        }
        System.out.println("ready");
        System.in.read();
        member.close();
    }

    private static void read(CuratorFramework client) throws Exception {
        BlockingQueue<String> taken = new LinkedBlockingQueue<>();
        QueueConsumer<String> consumer = new QueueConsumer<>() {
            @Override
            public void consumeMessage(String item) {
                taken.add(item);
            }

            @Override
            public void stateChanged(CuratorFramework ignored, ConnectionState state) {
            }
        };
        DistributedQueue<String> queue =
            QueueBuilder.builder(client, consumer, TEXT, "/ours/queue").lockPath("/ours/queue-claims").buildQueue();
        queue.start();
        // Curator works on several items at a time.
        TreeSet<String> items = new TreeSet<>();
        items.add(taken.poll(WAIT_S, TimeUnit.SECONDS));
        items.add(taken.poll(WAIT_S, TimeUnit.SECONDS));
        System.out.println("queue " + items);
        DistributedPriorityQueue<String> ranked =
            QueueBuilder.builder(client, consumer, TEXT, "/ours/ranked").buildPriorityQueue(0);
        ranked.start();
        System.out.println("ranked " + taken.poll(WAIT_S, TimeUnit.SECONDS));
        byte[] simple = new SimpleDistributedQueue(client, "/ours/simple").poll(WAIT_S, TimeUnit.SECONDS);
        System.out.println("simple " + TEXT.deserialize(simple));
        SharedCount count = new SharedCount(client, "/ours/count", 0);
        count.start();
        System.out.println("count " + count.getCount());
        DistributedAtomicLong number = new DistributedAtomicLong(client, "/ours/long", new RetryOneTime(100));
        System.out.println("long " + number.get().postValue());
        GroupMember member = new GroupMember(client, "/ours/group", "java");
        member.start();
        while (member.getCurrentMembers().size() < 2) {
            Thread.sleep(10);
        }
        System.out.println("group " + new TreeSet<>(member.getCurrentMembers().keySet()));
    }
}
