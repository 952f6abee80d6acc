package shop;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.webmvc.test.autoconfigure.AutoConfigureMockMvc;
import org.springframework.http.MediaType;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.test.web.servlet.assertj.MockMvcTester;
import org.springframework.test.web.servlet.assertj.MvcTestResult;
import org.springframework.transaction.annotation.Transactional;

@SpringBootTest(properties = "spring.datasource.url=jdbc:h2:mem:orders")
@AutoConfigureMockMvc
@Transactional
class OrderControllerTest {
    @Autowired MockMvcTester mvc;
    @Autowired JdbcTemplate db;

    @Test
    void aRepeatedCallStoresTheOrderOnce() {
        for (int call = 0; call < 2; call++) {
            assertThat(post("{\"id\": 1}")).hasStatusOk().hasBodyTextEqualTo("{\"accepted\":1}");
        }
        assertThat(storedIds()).containsExactly(1L);
    }

    @Test
    void anInvalidOrderIsRejected() {
        for (String body : List.of("{\"id\": \"one\"}", "{}", "not JSON")) {
            assertThat(post(body)).hasStatus(422);
        }
        assertThat(storedIds()).isEmpty();
    }

    private MvcTestResult post(String body) {
        return mvc.post()
                .uri("/orders")
                .header("Idempotency-Key", "orders/0/0")
                .contentType(MediaType.APPLICATION_JSON)
                .content(body)
                .exchange();
    }

    private List<Long> storedIds() {
        return db.queryForList("SELECT id FROM orders", Long.class);
    }
}
