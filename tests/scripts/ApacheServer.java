import org.apache.zookeeper.server.quorum.CommitProcessor;
import org.apache.zookeeper.server.quorum.QuorumPeerMain;

/**
 * Runs Apache's server, and wakes its commit processor once per second.
 *
 * <p>The commit processor of Apache 3.8.0 checks its queues before it takes the lock on which it
 * waits (ZOOKEEPER-4537). A commit that arrives in between stays in the queue until the next
 * request. In an idle ensemble, the client then waits until its timeout. Java allows spurious
 * wake-ups, so the server behaves as before in every other way.
 */
public class ApacheServer {
    public static void main(String[] arguments) {
        Thread waker = new Thread(ApacheServer::wakeCommitProcessors);
        waker.setDaemon(true);
        waker.start();
        QuorumPeerMain.main(arguments);
    }

    private static void wakeCommitProcessors() {
        try {
            while (true) {
                Thread.sleep(1000);
                for (Thread thread : Thread.getAllStackTraces().keySet()) {
                    if (thread instanceof CommitProcessor) {
                        synchronized (thread) {
                            thread.notifyAll();
                        }
                    }
                }
            }
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
    }
}
