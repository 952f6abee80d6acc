import java.io.IOException;
import java.net.URI;
import org.apache.hc.client5.http.HttpResponseException;
import org.apache.hc.client5.http.classic.methods.HttpPost;
import org.apache.hc.client5.http.impl.classic.CloseableHttpClient;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.client5.http.impl.io.PoolingHttpClientConnectionManagerBuilder;
import org.apache.hc.core5.http.ContentType;
import org.apache.hc.core5.http.io.entity.ByteArrayEntity;
import org.apache.hc.core5.http.io.entity.EntityUtils;
import org.apache.hc.core5.pool.PoolConcurrencyPolicy;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/** Calls a job's handler over persistent connections. */
public final class HttpHandler implements AutoCloseable {
    /** More than any peer uses, so that its own concurrency is the only limit. */
    private static final int CONNECTIONS = 10_000;

    private final URI url;
    private final CloseableHttpClient client = HttpClients.createMinimal(PoolingHttpClientConnectionManagerBuilder.create()
            .setPoolConcurrencyPolicy(PoolConcurrencyPolicy.LAX)
            .setMaxConnPerRoute(CONNECTIONS)
            .build());

    HttpHandler(String url) {
        this.url = URI.create(url);
    }

    /** Posts the record's value and returns the response. Any status but 200 is an error. */
    byte[] call(ConsumerRecord<String, byte[]> record) throws IOException {
        var request = new HttpPost(url);
        request.setHeader("Idempotency-Key", record.topic() + "/" + record.partition() + "/" + record.offset());
        request.setEntity(new ByteArrayEntity(record.value(), ContentType.APPLICATION_JSON));
        return client.execute(request, response -> {
            // The client closes a connection whose response was not read.
            var body = EntityUtils.toByteArray(response.getEntity());
            if (response.getCode() != 200) {
                throw new HttpResponseException(response.getCode(), response.getReasonPhrase());
            }
            return body;
        });
    }

    @Override
    public void close() throws IOException {
        client.close();
    }
}
