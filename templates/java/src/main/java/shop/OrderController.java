package shop;

import java.util.Map;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.http.HttpHeaders;
import org.springframework.http.ResponseEntity;
import org.springframework.http.converter.HttpMessageNotReadableException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.HttpMediaTypeNotSupportedException;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;

/** Stores each order once, however often redrive sends it. */
@RestController
class OrderController {
    // Only the simulated failures use the simulate field.
    record Order(Long id, String simulate) {}

    private final JdbcTemplate db;

    OrderController(JdbcTemplate db) {
        this.db = db;
    }

    @PostMapping("/orders")
    ResponseEntity<?> accept(
            @RequestBody Order order,
            @RequestHeader("Idempotency-Key") String key,
            @RequestHeader HttpHeaders headers) {
        if (order.id() == null || order.id() < 1) {
            return invalidOrder();
        }

        // BEGIN simulated failures: delete this block after the first run.
        if ("outage".equals(order.simulate()) && "1".equals(headers.getFirst("Redrive-Attempt"))) {
            return error(503, "simulated outage");
        }
        if ("bug".equals(order.simulate()) && headers.getFirst("Redrive-Replay-Id") == null) {
            return error(422, "simulated bug");
        }
        // END simulated failures

        return ResponseEntity.ok(Map.of("accepted", store(key, order)));
    }

    // Spring's default for a record that is not JSON is 415, which redrive retries.
    @ExceptionHandler({HttpMessageNotReadableException.class, HttpMediaTypeNotSupportedException.class})
    ResponseEntity<?> invalidOrder() {
        return error(422, "expected a JSON object with a positive integer id");
    }

    // A repeated call has the same key, so it inserts nothing and returns the stored order.
    private long store(String key, Order order) {
        try {
            db.update("INSERT INTO orders VALUES (?, ?)", key, order.id());
            return order.id();
        } catch (DuplicateKeyException repeated) {
            return db.queryForObject("SELECT id FROM orders WHERE idempotency_key = ?", Long.class, key);
        }
    }

    private static ResponseEntity<?> error(int status, String message) {
        return ResponseEntity.status(status).body(Map.of("error", message));
    }
}
