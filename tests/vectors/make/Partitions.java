// Prints ../partitions.json: where the Kafka client for Java puts 1,000 keys. A null key has no place of its own.
//
//     java -cp "$HOME/.cache/redrive/kafka-4.4.0/lib/*" tests/vectors/make/Partitions.java > tests/vectors/partitions.json

import java.util.*;
import org.apache.kafka.clients.producer.internals.BuiltInPartitioner;

public class Partitions {
    public static void main(String[] arguments) throws Exception {
        Random random = new Random(10);
        List<String> lines = new ArrayList<>(List.of("{\"key\":null}"));
        for (int number = 0; number < 999; number++) {
            byte[] key = new byte[number < 40 ? number : number % 100 == 0 ? 1000 + 7 * number : 1 + random.nextInt(40)];
            random.nextBytes(key);
            if (number >= 40 && number % 3 == 1) key = ("customer-\u00e9-" + number).getBytes("UTF-8");
            StringJoiner places = new StringJoiner(",");
            for (int partitions : new int[] {1, 2, 7, 12, 600, Integer.MAX_VALUE})
                places.add("\"" + partitions + "\":" + BuiltInPartitioner.partitionForKey(key, partitions));
            lines.add("{\"key\":\"" + Base64.getEncoder().encodeToString(key) + "\",\"of\":{" + places + "}}");
        }
        System.out.println("[\n" + String.join(",\n", lines) + "\n]");
    }
}
