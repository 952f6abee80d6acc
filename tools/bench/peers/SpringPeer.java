import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.BackOff;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.core.ProducerFactory;
import org.springframework.kafka.retrytopic.DltStrategy;
import org.springframework.kafka.retrytopic.RetryTopicConfigurationSupport;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/**
 * Spring Kafka with {@code @RetryableTopic}, which cannot be combined with container transactions.
 *
 * <p>The listener does not wait for the acknowledgement of its output. That is the fastest form, but a crash can lose outputs.
 */
@Configuration(proxyBeanMethods = false)
@EnableKafka
public class SpringPeer extends RetryTopicConfigurationSupport {
    public static void main(String[] args) throws IOException {
        Harness.serve(args[0], job -> {
            var context = new AnnotationConfigApplicationContext();
            context.registerBean("job", Job.class, () -> job);
            if (job.url() != null) {
                context.registerBean(HttpHandler.class, () -> new HttpHandler(job.url()));
            }
            context.register(SpringPeer.class);
            context.refresh();
            return context;
        });
    }

    public record Listener(Job job, HttpHandler handler, KafkaTemplate<String, byte[]> outputs) {
        @RetryableTopic(
                attempts = "2",
                backOff = @BackOff(delay = Job.RETRY_DELAY_MS),
                retryTopicSuffix = "-retry-#{job.output()}",
                kafkaTemplate = "retryTemplate",
                autoCreateTopics = "false",
                dltStrategy = DltStrategy.NO_DLT)
        @KafkaListener(topics = "#{job.source()}", groupId = "#{job.output()}")
        public void onRecord(ConsumerRecord<String, byte[]> record) throws IOException {
            if (job.failsOnce(record.key()) && record.topic().equals(job.source())) {
                throw new IllegalStateException("flaky");
            }
            outputs.send(job.output(), record.key(), handler == null ? record.value() : handler.call(record));
        }
    }

    /** By default, each failure discards the fetched records and fetches them again. */
    @Override
    protected void configureCustomizers(CustomizersConfigurer customizers) {
        customizers.customizeErrorHandler(errors -> errors.setSeekAfterError(false));
    }

    @Bean
    Listener listener(Job job, ObjectProvider<HttpHandler> handler, ProducerFactory<String, byte[]> producers) {
        return new Listener(job, handler.getIfAvailable(), new KafkaTemplate<>(producers));
    }

    /** Spring waits for each write to the retry topic, so the default {@code linger.ms} would add 5 ms to every failure. */
    @Bean
    KafkaTemplate<String, byte[]> retryTemplate(ProducerFactory<String, byte[]> producers) {
        return new KafkaTemplate<>(producers, Map.of("linger.ms", 0));
    }

    @Bean
    DefaultKafkaProducerFactory<String, byte[]> producers(Job job) {
        return new DefaultKafkaProducerFactory<>(job.producerConfig(), new StringSerializer(), new ByteArraySerializer());
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, byte[]> kafkaListenerContainerFactory(Job job) {
        var config = new HashMap<>(job.consumerConfig());
        // The first consumer learns of the others from a heartbeat. By default it would work alone for 3 s.
        config.put("heartbeat.interval.ms", 200);
        var factory = new ConcurrentKafkaListenerContainerFactory<String, byte[]>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(config, new StringDeserializer(), new ByteArrayDeserializer()));
        // A listener that keeps the order makes at most one call at a time for each partition.
        factory.setConcurrency(job.concurrency() == null ? 1 : job.concurrency());
        // The container pauses and polls once after each failure, by default for 100 ms.
        factory.getContainerProperties().setPollTimeoutWhilePaused(Duration.ZERO);
        return factory;
    }

    /** Resumes a partition of the retry topic when its next record is due. */
    @Bean
    ThreadPoolTaskScheduler scheduler() {
        return new ThreadPoolTaskScheduler();
    }
}
