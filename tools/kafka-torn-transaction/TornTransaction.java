// Makes Apache Kafka commit one transaction in some partitions and abort it in another. See README.md.
// usage: java -cp 'KAFKA_LIBS/*' TornTransaction.java
// Exit code: 0 if the transaction was atomic, 1 if it was torn, 2 if the run failed or missed the race.

import java.io.File;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class TornTransaction {
    static final String TOPIC = "torn";
    static final String TRANSACTIONAL_ID = "torn";
    static final int CONTROLLER = 9;
    /** Broker N leads partition N of the topic. */
    static final List<Integer> BROKERS = List.of(0, 1, 2);
    static final List<Integer> NODES = List.of(CONTROLLER, 0, 1, 2);

    static final Map<Integer, Integer> ports = new ConcurrentHashMap<>();
    static final Map<Integer, Process> processes = new ConcurrentHashMap<>();
    static final long started = System.nanoTime();
    static Path directory;

    public static void main(String[] arguments) throws IOException {
        directory = Files.createTempDirectory("torn-transaction-");
        Runtime.getRuntime().addShutdownHook(new Thread(TornTransaction::cleanUp));
        CompletableFuture.delayedExecutor(4, TimeUnit.MINUTES).execute(() -> {
            log("the run has not finished in time");
            System.exit(2);
        });
        try {
            startCluster();
            forceRace();
            System.exit(isAtomic() ? 0 : 1);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(2);
        }
    }

    static void forceRace() throws Exception {
        KafkaProducer<String, String> producer = producer(BROKERS);
        producer.initTransactions();
        producer.beginTransaction();
        for (int partition : BROKERS) {
            producer.send(new ProducerRecord<>(TOPIC, partition, null, "record")).get();
        }
        int coordinator = coordinator();
        List<Integer> followers = BROKERS.stream().filter(broker -> broker != coordinator).toList();
        log("1. a transaction has written one record to each partition; its coordinator is broker " + coordinator);

        signal("STOP", followers);
        // Longer than replica.fetch.wait.max.ms, so that no pending fetch can receive the PrepareCommit.
        Thread.sleep(1000);
        log("2. brokers " + followers + " are paused");

        Callable<Boolean> isPrepared = hasGrown(coordinator, "__transaction_state-0");
        CompletableFuture.runAsync(producer::commitTransaction);
        await("the coordinator appends PrepareCommit", isPrepared);
        processes.get(coordinator).destroyForcibly().waitFor();
        List<Callable<Boolean>> markers = followers.stream().map(broker -> hasGrown(broker, TOPIC + "-" + broker)).toList();
        signal("CONT", followers);
        start(coordinator);
        producer.close(Duration.ZERO);
        log("3. broker " + coordinator + " has appended PrepareCommit, was killed and is restarting; the producer is closed");

        // This times out if the broker needs longer to start than its old session lasts.
        for (Callable<Boolean> hasMarker : markers) {
            await("the restarted broker sends markers", hasMarker);
        }
        signal("STOP", List.of(coordinator));
        log("4. partitions " + followers + " have received a marker; broker " + coordinator + " is paused");

        // Longer than broker.session.timeout.ms.
        Thread.sleep(12_000);
        try (KafkaProducer<String, String> successor = producer(followers)) {
            successor.initTransactions();
        }
        log("5. a new producer with the same transactional.id has called initTransactions()");

        signal("CONT", List.of(coordinator));
        log("6. broker " + coordinator + " continues");
    }

    static boolean isAtomic() {
        int committed = 0;
        for (int partition : BROKERS) {
            int written = count(partition, "read_uncommitted");
            int visible = count(partition, "read_committed");
            System.out.printf("%s-%d: %s (read_uncommitted: %d, read_committed: %d)%n",
                TOPIC, partition, visible > 0 ? "COMMITTED" : "ABORTED", written, visible);
            if (written != 1) {
                throw new IllegalStateException("expected one record in partition " + partition);
            }
            committed += visible;
        }
        boolean isAtomic = committed == 0 || committed == BROKERS.size();
        System.out.println(isAtomic ? "The transaction is atomic." : "The transaction is TORN.");
        return isAtomic;
    }

    // Clients

    static KafkaProducer<String, String> producer(List<Integer> brokers) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap(brokers), "transactional.id", TRANSACTIONAL_ID);
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    static Admin admin() {
        return Admin.create(Map.of("bootstrap.servers", bootstrap(BROKERS)));
    }

    static int coordinator() throws Exception {
        try (Admin admin = admin()) {
            return admin.describeTransactions(List.of(TRANSACTIONAL_ID)).description(TRANSACTIONAL_ID).get().coordinatorId();
        }
    }

    /** Reads a partition past its marker, so that an open transaction is not taken for an aborted one. */
    static int count(int partition, String isolation) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap(BROKERS), "isolation.level", isolation);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            TopicPartition assigned = new TopicPartition(TOPIC, partition);
            consumer.assign(List.of(assigned));
            consumer.seek(assigned, 0);
            int records = 0;
            while (consumer.position(assigned) < 2) {
                records += consumer.poll(Duration.ofMillis(200)).count();
            }
            return records;
        }
    }

    static String bootstrap(List<Integer> brokers) {
        return String.join(",", brokers.stream().map(TornTransaction::address).toList());
    }

    // The cluster

    static void startCluster() throws Exception {
        log("starting one controller and three brokers in " + directory);
        Files.writeString(directory.resolve("log4j2.properties"), """
            appender.out.type=Console
            appender.out.name=out
            appender.out.layout.type=PatternLayout
            appender.out.layout.pattern=%d %p %c{1} %m%n
            rootLogger.level=INFO
            rootLogger.appenderRef.out.ref=out
            """);
        List<ServerSocket> reserved = new ArrayList<>();
        for (int node : NODES) {
            ServerSocket socket = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"));
            reserved.add(socket);
            ports.put(node, socket.getLocalPort());
        }
        for (ServerSocket socket : reserved) {
            socket.close();
        }
        String clusterId = Uuid.randomUuid().toString();
        for (int node : NODES) {
            Files.writeString(configFile(node), config(node));
            if (java(node, "kafka.tools.StorageTool", "format", "-t", clusterId, "-c", configFile(node).toString()).waitFor() != 0) {
                throw new IllegalStateException("cannot format the storage of node " + node);
            }
            start(node);
        }
        try (Admin admin = admin()) {
            await("all brokers are up", () -> admin.describeCluster().nodes().get().size() == BROKERS.size());
            var replicas = Map.of(0, List.of(0, 1, 2), 1, List.of(1, 2, 0), 2, List.of(2, 0, 1));
            admin.createTopics(List.of(new NewTopic(TOPIC, replicas))).all().get();
        }
    }

    /** All timeouts and intervals have their defaults. */
    static String config(int node) {
        return """
            node.id=%d
            process.roles=%s
            listeners=%s://%s
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
            controller.listener.names=CONTROLLER
            controller.quorum.voters=%d@%s
            log.dirs=%s
            min.insync.replicas=2
            transaction.state.log.num.partitions=1
            """.formatted(node, node == CONTROLLER ? "controller" : "broker", node == CONTROLLER ? "CONTROLLER" : "PLAINTEXT",
                address(node), CONTROLLER, address(CONTROLLER), directory.resolve("data-" + node));
    }

    static String address(int node) {
        return "127.0.0.1:" + ports.get(node);
    }

    static Path configFile(int node) {
        return directory.resolve("node-" + node + ".properties");
    }

    static void start(int node) throws IOException {
        java(node, "kafka.Kafka", configFile(node).toString());
    }

    /** The JVM options shorten the start, which must fit into the broker's old session. */
    static Process java(int node, String... arguments) throws IOException {
        List<String> command = new ArrayList<>(List.of(
            Path.of(System.getProperty("java.home"), "bin", "java").toString(),
            "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
            "-Dlog4j2.configurationFile=" + directory.resolve("log4j2.properties"),
            "-cp", System.getProperty("java.class.path")));
        command.addAll(List.of(arguments));
        File output = directory.resolve("node-" + node + ".log").toFile();
        Process process = new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(Redirect.appendTo(output)).start();
        processes.put(node, process);
        return process;
    }

    static void signal(String name, List<Integer> nodes) throws Exception {
        for (int node : nodes) {
            String kill = "kill -" + name + " " + processes.get(node).pid();
            if (new ProcessBuilder("sh", "-c", kill).inheritIO().start().waitFor() != 0) {
                throw new IllegalStateException(kill + " has failed");
            }
        }
    }

    /** Returns a test of whether a broker has appended to its log of a partition since this call. */
    static Callable<Boolean> hasGrown(int broker, String partition) {
        File segment = directory.resolve(Path.of("data-" + broker, partition, "00000000000000000000.log")).toFile();
        long before = segment.length();
        return () -> segment.length() > before;
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(40);
        while (!condition.call()) {
            if (System.nanoTime() > deadline) {
                throw new TimeoutException("waited in vain until " + what);
            }
            Thread.sleep(10);
        }
    }

    /** Kills the nodes. Their files are deleted unless the environment has KEEP. */
    static void cleanUp() {
        processes.values().forEach(process -> process.destroyForcibly().onExit().join());
        if (System.getenv("KEEP") != null) {
            return;
        }
        try (Stream<Path> files = Files.walk(directory)) {
            files.sorted(Comparator.reverseOrder()).forEach(file -> file.toFile().delete());
        } catch (IOException error) {
            error.printStackTrace();
        }
    }

    static void log(String text) {
        System.out.printf("%5.1f s  %s%n", (System.nanoTime() - started) / 1e9, text);
    }
}
