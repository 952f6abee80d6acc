import io.confluent.parallelconsumer.PCRetriableException;
import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Confluent's parallel-consumer, in order per key. It posts each value and produces the response. */
public final class ParallelConsumerPeer {
    /** The buffer also holds the records that wait behind a retry. The default of twice the concurrency would starve the other keys. */
    private static final int BUFFERED_RECORDS = 10_000;

    public static void main(String[] args) throws IOException {
        Harness.serve(args[0], ParallelConsumerPeer::start);
    }

    private static AutoCloseable start(Job job) {
        var handler = new HttpHandler(job.url());
        var options = ParallelConsumerOptions.<String, byte[]>builder()
                .consumer(new KafkaConsumer<>(job.consumerConfig(), new StringDeserializer(), new ByteArrayDeserializer()))
                .producer(new KafkaProducer<>(job.producerConfig(), new StringSerializer(), new ByteArraySerializer()))
                .retryDelayProvider(failed -> Duration.ofMillis(Job.RETRY_DELAY_MS));
        if (job.concurrency() != null) {
            options.maxConcurrency(job.concurrency()).messageBufferSize(BUFFERED_RECORDS);
        }
        if (job.transactional()) {
            options.commitMode(ParallelConsumerOptions.CommitMode.PERIODIC_TRANSACTIONAL_PRODUCER);
        }
        var processor = ParallelStreamProcessor.createEosStreamProcessor(options.build());
        processor.subscribe(List.of(job.source()));
        processor.pollAndProduce(context -> {
            try {
                return new ProducerRecord<>(job.output(), context.key(), handler.call(context.getSingleConsumerRecord()));
            } catch (IOException error) {
                // The library logs any other exception as an error.
                throw new PCRetriableException(error);
            }
        });
        return () -> {
            processor.close();
            handler.close();
        };
    }
}
