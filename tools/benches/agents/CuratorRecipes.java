import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.cache.NodeCache;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.framework.recipes.cache.TreeCacheEvent;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreV2;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.retry.RetryNTimes;

/**
 * Measures one recipe of Curator.
 *
 * <p>The arguments are the servers, the session timeout, the recipe, the path, the warm-up time and the measuring time.
 * All times are in milliseconds. The program prints the name and the value of each result. {@code rust_agent.rs}
 * describes the work of each recipe.
 */
public final class CuratorRecipes {
    private interface Operation {
        void run() throws Exception;
    }

    private static final int SERVICE_THREADS = 256;

    private static String servers;
    private static int timeout;
    private static String path;
    private static long warmUp;
    private static long duration;

    private CuratorRecipes() {
    }

    public static void main(String[] args) throws Exception {
        servers = args[0];
        timeout = Integer.parseInt(args[1]);
        path = args[3];
        warmUp = Long.parseLong(args[4]);
        duration = Long.parseLong(args[5]);
        measure(args[2]);
        System.out.flush();
        // End the program although some threads may still wait.
        Runtime.getRuntime().halt(0);
    }

    private static void measure(String recipe) throws Exception {
        List<Operation> operations = new ArrayList<>();
        switch (recipe) {
            case "lock":
                lock();
                break;
            case "mutex":
                for (CuratorFramework client : clients(50)) {
                    operations.add(lockAndUnlock(client, path));
                }
                rate(operations);
                break;
            case "semaphore":
                for (CuratorFramework client : clients(50)) {
                    operations.add(acquireAndRelease(client, 5));
                }
                rate(operations);
                break;
            case "queue-1":
                queue(1);
                break;
            case "queue-16":
                queue(16);
                break;
            case "counter":
                for (CuratorFramework client : clients(10)) {
                    operations.add(increment(client));
                }
                rate(operations);
                break;
            case "cache":
                cache();
                break;
            case "barrier":
                barrier();
                break;
            case "config":
                config();
                break;
            case "lead":
                LeaderLatch latch = new LeaderLatch(clients(1).get(0), path);
                latch.start();
                latch.await();
                System.out.println("leads 1");
                Thread.sleep(Long.MAX_VALUE);
                break;
            default:
                CuratorFramework shared = clients(1).get(0);
                for (int thread = 0; thread < SERVICE_THREADS; thread++) {
                    operations.add(serviceOperation(recipe, shared, path + "/" + thread));
                }
                rate(operations);
        }
    }

    private static Operation serviceOperation(String load, CuratorFramework client, String own) {
        switch (load) {
            case "service-read":
                return () -> client.getData().forPath(path);
            case "service-write":
                return () -> client.setData().forPath(path, new byte[100]);
            case "service-own-lock":
                return lockAndUnlock(client, own);
            case "service-new-lock":
                AtomicLong key = new AtomicLong();
                return () -> lockAndUnlock(client, own + "-" + key.getAndIncrement()).run();
            case "service-hot-lock":
                return lockAndUnlock(client, path);
            case "service-semaphore":
                return acquireAndRelease(client, 1000);
            case "service-counter":
                return increment(client);
            case "service-put":
                SimpleDistributedQueue queue = new SimpleDistributedQueue(client, path);
                return () -> queue.offer(new byte[100]);
            default:
                throw new IllegalArgumentException(load);
        }
    }

    private static Operation lockAndUnlock(CuratorFramework client, String directory) {
        InterProcessMutex mutex = new InterProcessMutex(client, directory);
        return () -> {
            mutex.acquire();
            mutex.release();
        };
    }

    private static Operation acquireAndRelease(CuratorFramework client, int limit) {
        InterProcessSemaphoreV2 semaphore = new InterProcessSemaphoreV2(client, path, limit);
        return () -> semaphore.returnLease(semaphore.acquire());
    }

    private static Operation increment(CuratorFramework client) {
        DistributedAtomicLong counter =
            new DistributedAtomicLong(client, path, new RetryNTimes(Integer.MAX_VALUE, 0));
        return () -> {
            if (!counter.increment().succeeded()) {
                throw new IllegalStateException("not incremented");
            }
        };
    }

    private static List<CuratorFramework> clients(int count) throws Exception {
        List<CuratorFramework> clients = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            CuratorFramework client = CuratorFrameworkFactory.builder()
                .connectString(servers)
                .sessionTimeoutMs(timeout)
                .retryPolicy(new RetryNTimes(100, 100))
                // The tracker would replace the given addresses by those of the servers' configuration.
                .ensembleTracker(false)
                .build();
            client.start();
            clients.add(client);
        }
        for (CuratorFramework client : clients) {
            client.blockUntilConnected();
        }
        return clients;
    }

    /** Repeats each operation in its own thread. Prints the operations per second of all threads together. */
    private static void rate(List<Operation> operations) throws Exception {
        AtomicLong done = new AtomicLong();
        for (Operation operation : operations) {
            start(() -> {
                while (true) {
                    operation.run();
                    done.incrementAndGet();
                }
            });
        }
        rate(done);
    }

    private static void rate(AtomicLong done) throws Exception {
        Thread.sleep(warmUp);
        long before = done.get();
        long started = System.nanoTime();
        Thread.sleep(duration);
        long count = done.get() - before;
        System.out.println("per_second " + count * 1e9 / (System.nanoTime() - started));
    }

    private static void start(Operation work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (Exception e) {
                e.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
        });
        thread.setDaemon(true);
        thread.start();
    }

    /** Prints the median duration of an operation. */
    private static void median(Operation operation) throws Exception {
        List<Long> times = new ArrayList<>();
        long warm = System.nanoTime() + warmUp * 1000000;
        long end = warm + duration * 1000000;
        long now = System.nanoTime();
        while (now < end) {
            operation.run();
            long before = now;
            now = System.nanoTime();
            if (before > warm) {
                times.add(now - before);
            }
        }
        printMedian(times);
    }

    private static void printMedian(List<Long> nanos) {
        nanos.sort(null);
        System.out.println("p50_ms " + nanos.get(nanos.size() / 2) / 1e6);
    }

    private static void lock() throws Exception {
        median(lockAndUnlock(clients(1).get(0), path));
    }

    private static void queue(int count) throws Exception {
        AtomicLong taken = new AtomicLong();
        Semaphore freeSlots = new Semaphore(100);
        byte[] item = new byte[100];
        for (CuratorFramework client : clients(count)) {
            SimpleDistributedQueue queue = new SimpleDistributedQueue(client, path);
            start(() -> {
                while (true) {
                    freeSlots.acquire();
                    queue.offer(item);
                }
            });
        }
        for (CuratorFramework client : clients(count)) {
            SimpleDistributedQueue queue = new SimpleDistributedQueue(client, path);
            start(() -> {
                while (true) {
                    queue.take();
                    taken.incrementAndGet();
                    freeSlots.release();
                }
            });
        }
        rate(taken);
    }

    private static void cache() throws Exception {
        CuratorFramework client = clients(1).get(0);
        CountDownLatch filled = new CountDownLatch(1);
        TreeCache cache = new TreeCache(client, path);
        cache.getListenable().addListener((any, event) -> {
            if (event.getType() == TreeCacheEvent.Type.INITIALIZED) {
                filled.countDown();
            }
        });
        long started = System.nanoTime();
        cache.start();
        filled.await();
        System.out.println("ms " + (System.nanoTime() - started) / 1e6);
        for (String line : Files.readAllLines(Paths.get("/proc/self/status"))) {
            if (line.startsWith("VmRSS:")) {
                System.out.println("mib " + Long.parseLong(line.replaceAll("\\D", "")) / 1024.0);
            }
        }
    }

    private static void barrier() throws Exception {
        List<CuratorFramework> clients = clients(50);
        List<Long> times = new ArrayList<>();
        long end = System.nanoTime() + (warmUp + duration) * 1000000;
        for (int round = 0; System.nanoTime() < end; round++) {
            String directory = path + "/" + round;
            CountDownLatch through = new CountDownLatch(clients.size());
            CountDownLatch left = new CountDownLatch(clients.size());
            List<Operation> members = new ArrayList<>();
            for (CuratorFramework client : clients) {
                DistributedDoubleBarrier barrier = new DistributedDoubleBarrier(client, directory, clients.size());
                members.add(() -> {
                    barrier.enter();
                    through.countDown();
                    through.await();
                    barrier.leave();
                    left.countDown();
                });
            }
            Operation last = members.remove(0);
            members.forEach(CuratorRecipes::start);
            awaitChildren(clients.get(0), directory, members.size());
            long started = System.nanoTime();
            start(last);
            through.await();
            times.add(System.nanoTime() - started);
            left.await();
        }
        printMedian(times.subList(times.size() / 2, times.size()));
    }

    private static void awaitChildren(CuratorFramework client, String directory, int count) throws Exception {
        while (client.checkExists().forPath(directory) == null
            || client.getChildren().forPath(directory).size() < count) {
            Thread.sleep(5);
        }
        // The new members must also set their watches.
        Thread.sleep(50);
    }

    private static void config() throws Exception {
        CuratorFramework writer = clients(1).get(0);
        writer.create().forPath(path, "0".getBytes(StandardCharsets.UTF_8));
        AtomicLong seen = new AtomicLong();
        Semaphore notified = new Semaphore(0);
        List<CuratorFramework> clients = clients(200);
        for (CuratorFramework client : clients) {
            NodeCache cache = new NodeCache(client, path);
            cache.getListenable().addListener(() -> {
                byte[] expected = Long.toString(seen.get()).getBytes(StandardCharsets.UTF_8);
                if (Arrays.equals(cache.getCurrentData().getData(), expected)) {
                    notified.release();
                }
            });
            cache.start(true);
        }
        median(() -> {
            byte[] data = Long.toString(seen.incrementAndGet()).getBytes(StandardCharsets.UTF_8);
            writer.setData().forPath(path, data);
            notified.acquire(clients.size());
        });
    }
}
