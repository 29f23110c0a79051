//! Keys of the JVM, of the threads and caches of Apache ZooKeeper, and of clients.

use crate::config::format::ANY_INT;
use crate::config::format::ValueFormat::{Bool, Float, Text};
use crate::config::key::KeySource::{File, Flag, Property};
use crate::config::key::KeysWithoutEffect;

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("this server does not run in a JVM", &[
        ("jvm.pause.monitor", File, Bool, &["false"]),
        ("jvm.pause.warn-threshold.ms", File, ANY_INT, &[]),
        ("jvm.pause.info-threshold.ms", File, ANY_INT, &[]),
        ("jvm.pause.sleep.time.ms", File, ANY_INT, &[]),
        ("jmx.log4j.disable", Property, Bool, &[]),
        ("jmx.log4j.mbean", Property, Text, &[]),
        ("java.", Flag, Text, &[]),
        ("javax.", Flag, Text, &[]),
        ("jdk.", Flag, Text, &[]),
        ("sun.", Flag, Text, &[]),
        ("com.sun.", Flag, Text, &[]),
        ("file.", Flag, Text, &[]),
        ("user.", Flag, Text, &[]),
    ]),
    ("this server sizes its threads and buffers by itself", &[
        ("serverCnxnFactory", Property, Text, &[
            "org.apache.zookeeper.server.NettyServerCnxnFactory",
        ]),
        ("nio.numSelectorThreads", Property, ANY_INT, &[]),
        ("nio.numWorkerThreads", Property, ANY_INT, &[]),
        ("nio.directBufferBytes", Property, ANY_INT, &[]),
        ("nio.shutdownTimeout", Property, ANY_INT, &[]),
        ("commitProcessor.numWorkerThreads", Property, ANY_INT, &[]),
        ("commitProcessor.maxReadBatchSize", Property, ANY_INT, &[]),
        ("commitProcessor.maxCommitBatchSize", Property, ANY_INT, &[]),
        ("commitProcessor.shutdownTimeout", Property, ANY_INT, &[]),
        ("intBufferStartingSizeBytes", Property, ANY_INT, &[]),
    ]),
    ("this server does not use Netty", &[
        ("netty.server.earlyDropSecureConnectionHandshakes", Property, Bool, &["false"]),
        ("netty.advancedFlowControl.enabled", Property, Bool, &["false"]),
        ("io.netty.", Flag, Text, &[]),
    ]),
    ("replies are encoded from the tree without a cache", &[
        ("maxResponseCacheSize", Property, ANY_INT, &["0"]),
        ("maxGetChildrenResponseCacheSize", Property, ANY_INT, &["0"]),
    ]),
    ("there is one implementation of the watch table", &[
        ("watchManagerName", Property, Text, &[]),
        ("watcherCleanThreadsNum", Property, ANY_INT, &[]),
        ("watcherCleanIntervalInSeconds", Property, ANY_INT, &[]),
        ("watcherCleanThreshold", Property, ANY_INT, &[]),
        ("maxInProcessingDeadWatchers", Property, ANY_INT, &[]),
        ("bitHashCacheSize", Property, ANY_INT, &[]),
    ]),
    ("requests are not sampled by path", &[
        ("pathStats.enabled", Property, Bool, &["false"]),
        ("pathStats.slotCapacity", Property, ANY_INT, &[]),
        ("pathStats.slotDuration", Property, ANY_INT, &[]),
        ("pathStats.maxDepth", Property, ANY_INT, &[]),
        ("pathStats.sampleRate", Property, Float, &[]),
        ("pathStats.initialDelay", Property, ANY_INT, &[]),
        ("pathStats.delay", Property, ANY_INT, &[]),
        ("pathStats.topPathMax", Property, ANY_INT, &[]),
        ("messageTracker.Enabled", Property, Bool, &["false"]),
        ("messageTracker.BufferSize", Property, ANY_INT, &[]),
    ]),
    ("this server has its own logging", &[
        ("log.dir", Property, Text, &[]),
        ("log.file", Property, Text, &[]),
        ("log.threshold", Property, Text, &[]),
        ("log.maxfilesize", Property, Text, &[]),
        ("log.maxbackupindex", Property, Text, &[]),
        ("console.threshold", Property, Text, &[]),
        ("root.logger", Property, Text, &[]),
        ("auditlog.", Property, Text, &[]),
        ("log4j.", Flag, Text, &[]),
        ("log4j2.", Flag, Text, &[]),
        ("logback.", Flag, Text, &[]),
        ("org.slf4j.", Flag, Text, &[]),
    ]),
    ("it is a setting of clients", &[
        ("client.secure", Property, Text, &[]),
        ("clientCnxnSocket", Property, Text, &[]),
        ("disableAutoWatchReset", Property, Text, &[]),
        ("request.timeout", Property, Text, &[]),
        ("sasl.client", Property, Text, &[]),
        ("sasl.client.", Property, Text, &[]),
        ("sasl.clientconfig", Property, Text, &[]),
        ("server.principal", Property, Text, &[]),
        ("server.realm", Property, Text, &[]),
    ]),
];
