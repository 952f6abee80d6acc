import java.io.IOException;
import java.io.InputStream;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;

/**
 * One run of a peer: it writes a result for each record of {@code source} to {@code output}.
 *
 * @param concurrency the most calls in flight; null if the peer keeps all of its defaults
 * @param transactional whether outputs and offsets are committed in one transaction
 * @param failing keys with this prefix fail their first attempt, and wait in the topic {@code retry}; null if none fail
 * @param compression the producer's codec; null for the default
 * @param url the HTTP handler; null if the result is the record itself
 */
public record Job(
        String bootstrap,
        String source,
        String output,
        String retry,
        Integer concurrency,
        boolean transactional,
        String failing,
        String compression,
        String url) {
    static final long RETRY_DELAY_MS = 1_000;

    static Job read(InputStream in) throws IOException {
        var given = new Properties();
        given.load(in);
        return new Job(
                given.getProperty("bootstrap"),
                given.getProperty("source"),
                given.getProperty("output"),
                given.getProperty("retry"),
                given.containsKey("concurrency") ? Integer.valueOf(given.getProperty("concurrency")) : null,
                given.containsKey("transactional"),
                given.getProperty("failing"),
                given.getProperty("compression"),
                given.getProperty("url"));
    }

    boolean failsOnce(String key) {
        return failing != null && key.startsWith(failing);
    }

    Map<String, Object> consumerConfig() {
        return Map.of(
                "bootstrap.servers", bootstrap,
                "group.id", output,
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false,
                "isolation.level", "read_committed");
    }

    Map<String, Object> producerConfig() {
        var config = new HashMap<String, Object>();
        config.put("bootstrap.servers", bootstrap);
        config.put("interceptor.classes", Harness.OutputCounter.class.getName());
        if (transactional) {
            config.put("transactional.id", output);
        }
        if (compression != null) {
            config.put("compression.type", compression);
            // The fastest level, which redrive uses too.
            config.put("compression.gzip.level", 1);
        }
        return config;
    }
}
