import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.CachedAtomicLong;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicInteger;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicValue;
import org.apache.curator.framework.recipes.barriers.DistributedBarrier;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.locks.Lease;
import org.apache.curator.framework.recipes.locks.Revoker;
import org.apache.curator.framework.recipes.nodes.GroupMember;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.framework.recipes.nodes.PersistentTtlNode;
import org.apache.curator.framework.recipes.queue.QueueBuilder;
import org.apache.curator.framework.recipes.queue.QueueConsumer;
import org.apache.curator.framework.recipes.queue.QueueSerializer;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.framework.recipes.shared.SharedCount;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.framework.state.SessionConnectionStateErrorPolicy;
import org.apache.curator.retry.RetryNTimes;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;
import org.apache.zookeeper.CreateMode;

/**
 * Uses Curator's recipes on request.
 *
 * <p>{@code tests/src/agent.rs} describes the arguments and the requests.
 */
public final class CuratorAgent {
    private interface Release {
        void run() throws Exception;
    }

    private static final Map<String, Release> HELD = new ConcurrentHashMap<>();
    private static final Map<String, GroupMember> GROUPS = new ConcurrentHashMap<>();
    private static final Release NOTHING = () -> { };
    private static final RetryNTimes RETRY = new RetryNTimes(100, 100);
    private static final String ITEM = "job";
    private static CuratorFramework client;
    private static String id;
    private static int libraries;

    private CuratorAgent() {
    }

    public static void main(String[] args) throws Exception {
        int timeout = Integer.parseInt(args[1]);
        libraries = args[2].equals("all") ? 3 : 2;
        id = args[3];
        client = CuratorFrameworkFactory.builder().connectString(args[0]).sessionTimeoutMs(timeout)
                .connectionTimeoutMs(timeout).retryPolicy(RETRY)
                // By default, a leader resigns as soon as its connection is lost.
                .connectionStateErrorPolicy(new SessionConnectionStateErrorPolicy()).build();
        client.start();
        client.blockUntilConnected();
        // Curator's locks belong to the thread that takes them.
        Map<String, ExecutorService> threads = new ConcurrentHashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            String key = words[2] + " " + words[3];
            threads.computeIfAbsent(key, any -> Executors.newSingleThreadExecutor()).execute(() -> {
                String answer = "done";
                try {
                    if (words[1].equals("take")) {
                        HELD.put(key, take(words[2], words[3]));
                    } else if (words[1].equals("count")) {
                        answer = Long.toString(count(words[2], words[3]));
                    } else {
                        HELD.remove(key).run();
                    }
                } catch (Exception e) {
                    answer = "failed: " + e;
                }
                System.out.println(words[0] + " " + answer);
            });
        }
        System.exit(0);
    }

    private static Release take(String recipe, String path) throws Exception {
        switch (recipe) {
            case "mutex":
                return held(new InterProcessMutex(client, path));
            case "revoke":
                for (String participant : new InterProcessMutex(client, path).getParticipantNodes()) {
                    Revoker.attemptRevoke(client, participant);
                }
                return NOTHING;
            case "read":
                return held(new InterProcessReadWriteLock(client, path).readLock());
            case "write":
                return held(new InterProcessReadWriteLock(client, path).writeLock());
            case "semaphore":
            case "semaphore-of-12":
                int limit = recipe.equals("semaphore") ? 1 : 12;
                InterProcessSemaphoreV2 semaphore = new InterProcessSemaphoreV2(client, path, limit);
                Lease lease = semaphore.acquire();
                return () -> semaphore.returnLease(lease);
            case "latch":
                LeaderLatch latch = new LeaderLatch(client, path, id);
                latch.start();
                latch.await();
                return latch::close;
            case "selector":
                return lead(path);
            case "barrier":
                new DistributedBarrier(client, path).waitOnBarrier();
                return NOTHING;
            case "set-barrier":
                new DistributedBarrier(client, path).setBarrier();
                return NOTHING;
            case "double":
                return enter(path, libraries);
            case "double-alone":
                return enter(path, 1);
            case "node":
                PersistentNode node = new PersistentNode(client, CreateMode.EPHEMERAL, false, path, ITEM.getBytes());
                node.start();
                return node::close;
            case "ttl-node":
                PersistentTtlNode lasting = new PersistentTtlNode(client, path, 1000, ITEM.getBytes());
                lasting.start();
                require(lasting.waitForInitialCreate(30, TimeUnit.SECONDS));
                return lasting::close;
            case "member":
                GroupMember member = new GroupMember(client, path, id, ITEM.getBytes());
                GROUPS.put(path, member);
                member.start();
                return member::close;
            case "instance":
                ServiceDiscovery<Void> discovery = discovery(path);
                discovery.start();
                discovery.registerService(
                        ServiceInstance.<Void>builder().name("web").id(id).address("10.0.0.1").port(80).build());
                return discovery::close;
            case "counter":
                require(new DistributedAtomicInteger(client, path, RETRY).increment().succeeded());
                return NOTHING;
            case "long":
                require(new DistributedAtomicLong(client, path, RETRY).increment().succeeded());
                return NOTHING;
            case "ids":
                require(new CachedAtomicLong(new DistributedAtomicLong(client, path, RETRY), 16).next().succeeded());
                return NOTHING;
            case "value":
                require(new DistributedAtomicValue(client, path, RETRY).trySet(ITEM.getBytes()).succeeded());
                return NOTHING;
            case "shared-count":
                SharedCount shared = new SharedCount(client, path, 0);
                shared.start();
                shared.setCount(5);
                return shared::close;
            case "put-simple":
                new SimpleDistributedQueue(client, path).offer(ITEM.getBytes());
                return NOTHING;
            case "simple":
                require(ITEM.equals(new String(new SimpleDistributedQueue(client, path).take())));
                return NOTHING;
            case "put":
                var queue = queue(path, null).buildQueue();
                queue.start();
                queue.put(ITEM);
                return queue::close;
            case "put-priority":
                var ranked = queue(path, null).buildPriorityQueue(0);
                ranked.start();
                ranked.put(ITEM, 5);
                return ranked::close;
            case "put-delayed":
                var delayed = queue(path, null).buildDelayQueue();
                delayed.start();
                delayed.put(ITEM, 2_000_000_000_000L);
                return delayed::close;
            case "claim":
                return claim(path);
            default:
                throw new IllegalArgumentException(recipe);
        }
    }

    private static long count(String recipe, String path) throws Exception {
        switch (recipe) {
            case "member":
                return GROUPS.get(path).getCurrentMembers().size();
            case "instance":
                return discovery(path).queryForInstances("web").stream().filter(it -> it.getPort() == 80).count();
            case "counter":
                return new DistributedAtomicInteger(client, path, RETRY).get().postValue();
            default:
                throw new IllegalArgumentException(recipe);
        }
    }

    private static void require(boolean condition) {
        if (!condition) {
            throw new IllegalStateException("the recipe returned an unexpected result");
        }
    }

    private static ServiceDiscovery<Void> discovery(String path) {
        return ServiceDiscoveryBuilder.builder(Void.class).client(client).basePath(path).build();
    }

    private static QueueBuilder<String> queue(String path, QueueConsumer<String> consumer) {
        QueueSerializer<String> text = new QueueSerializer<>() {
            @Override
            public byte[] serialize(String item) {
                return item.getBytes();
            }

            @Override
            public String deserialize(byte[] bytes) {
                return new String(bytes);
            }
        };
        return QueueBuilder.builder(client, consumer, text, path).putInBackground(false);
    }

    private static Release claim(String path) throws Exception {
        CountDownLatch claimed = new CountDownLatch(1);
        CountDownLatch done = new CountDownLatch(1);
        QueueConsumer<String> consumer = new QueueConsumer<>() {
            @Override
            public void consumeMessage(String item) throws Exception {
                require(ITEM.equals(item));
                claimed.countDown();
                done.await();
            }

            @Override
            public void stateChanged(CuratorFramework ignored, ConnectionState state) {
            }
        };
        queue(path, consumer).lockPath(path + "-claims").buildQueue().start();
        claimed.await();
        return done::countDown;
    }

    private static Release enter(String path, int members) throws Exception {
        DistributedDoubleBarrier barrier = new DistributedDoubleBarrier(client, path, members);
        barrier.enter();
        return barrier::leave;
    }

    private static Release held(InterProcessMutex mutex) throws Exception {
        mutex.acquire();
        return mutex::release;
    }

    private static Release lead(String path) throws Exception {
        CountDownLatch leads = new CountDownLatch(1);
        CountDownLatch released = new CountDownLatch(1);
        LeaderSelector selector = new LeaderSelector(client, path, new LeaderSelectorListenerAdapter() {
            @Override
            public void takeLeadership(CuratorFramework ignored) throws Exception {
                leads.countDown();
                released.await();
            }
        });
        selector.setId(id);
        selector.start();
        leads.await();
        return released::countDown;
    }
}
