import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Executes the commands of kafka.py, one per line of standard input. The argument is the broker's address. */
public final class KafkaDriver {
  private static final long SECOND = 1_000_000;
  private static final long TIMEOUT = 120 * SECOND;
  private static final int KEYS = 1000;
  private static final Pattern TIME = Pattern.compile("\"micros\":(\\d+)");

  private final String address;
  private final Admin admin;

  private KafkaDriver(String address) {
    this.address = address;
    admin = Admin.create(Map.of("bootstrap.servers", address, "default.api.timeout.ms", "300000"));
  }

  public static void main(String[] arguments) throws Exception {
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOnError(null, error));
    var driver = new KafkaDriver(arguments[0]);
    var commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = commands.readLine(); line != null; line = commands.readLine()) {
      String[] words = line.split(" ");
      String result = "";
      switch (words[0]) {
        case "create" -> driver.create(words[1], Integer.parseInt(words[2]));
        case "delete" -> driver.admin.deleteTopics(List.of(words[1])).all().get();
        case "load" -> driver.load(words[1], Path.of(line.split(" ", 3)[2]));
        case "count" -> result = Long.toString(driver.countCommitted(words[1]));
        case "probe" -> result = driver.probe(words[1], words[2], Long.parseLong(words[3]), Long.parseLong(words[4]));
        default -> throw new IllegalArgumentException(line);
      }
      System.out.println("ok " + result);
    }
  }

  private static void exitOnError(RecordMetadata written, Throwable error) {
    if (error != null) {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    }
  }

  private static long now() {
    var now = Instant.now();
    return now.getEpochSecond() * SECOND + now.getNano() / 1000;
  }

  private KafkaProducer<String, String> producer(int lingerMillis, int batchBytes) {
    Map<String, Object> settings = Map.of("bootstrap.servers", address, "linger.ms", lingerMillis, "batch.size", batchBytes);
    return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
  }

  private KafkaConsumer<String, String> consumer() {
    return new KafkaConsumer<>(Map.of("bootstrap.servers", address), new StringDeserializer(), new StringDeserializer());
  }

  /** Creates a topic and waits until the broker serves all of its partitions. */
  private void create(String topic, int partitions) throws Exception {
    admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1))).all().get();
    try (var consumer = consumer()) {
      consumer.endOffsets(IntStream.range(0, partitions).mapToObj(index -> new TopicPartition(topic, index)).toList());
    }
  }

  private void load(String topic, Path file) throws IOException {
    try (var producer = producer(100, 256 << 10); var lines = Files.newBufferedReader(file)) {
      int partitions = producer.partitionsFor(topic).size();
      int partition = 0;
      for (String line = lines.readLine(); line != null; line = lines.readLine()) {
        producer.send(new ProducerRecord<>(topic, partition, null, line), KafkaDriver::exitOnError);
        partition = (partition + 1) % partitions;
      }
    }
  }

  /** Waits until the open transactions of a topic have ended, and returns the number of its committed records. */
  private long countCommitted(String topic) {
    Map<String, Object> settings = Map.of("bootstrap.servers", address, "isolation.level", "read_committed", "fetch.max.wait.ms", 10);
    var bytes = new ByteBufferDeserializer();
    try (var uncommitted = consumer(); var committed = new KafkaConsumer<>(settings, bytes, bytes)) {
      var ends = uncommitted.endOffsets(partitions(uncommitted, topic));
      committed.assign(ends.keySet());
      committed.seekToBeginning(ends.keySet());
      long started = now();
      long records = 0;
      while (ends.entrySet().stream().anyMatch(end -> committed.position(end.getKey()) < end.getValue())) {
        if (now() - started > TIMEOUT) {
          throw new IllegalStateException("the job has left a transaction open");
        }
        records += committed.poll(Duration.ofMillis(100)).count();
      }
      return records;
    }
  }

  private static List<TopicPartition> partitions(KafkaConsumer<?, ?> consumer, String topic) {
    return consumer.partitionsFor(topic).stream().map(info -> new TopicPartition(topic, info.partition())).toList();
  }

  /** Sends records that carry the current time, on a schedule that does not depend on the job's progress. */
  private void produce(String topic, long rate, AtomicBoolean stopped) {
    try (var producer = producer(0, 16 << 10)) {
      int partitions = producer.partitionsFor(topic).size();
      long started = now();
      for (long number = 0; !stopped.get(); number++) {
        LockSupport.parkNanos(1000 * (started + number * SECOND / rate - now()));
        String value = "{\"k\":" + number % KEYS + ",\"micros\":" + now() + "}";
        producer.send(new ProducerRecord<>(topic, (int) (number % partitions), null, value), KafkaDriver::exitOnError);
      }
    }
  }

  /**
   * Returns the microseconds between the time in each result and its arrival. The measured period begins shortly after the
   * first new result. Results are selected by their own time, and the probe continues for two seconds after the period, so
   * that slow results at its end count too.
   */
  private String probe(String source, String sink, long rate, long seconds) throws InterruptedException {
    var latencies = new StringJoiner(" ");
    var stopped = new AtomicBoolean();
    var sender = new Thread(() -> produce(source, rate, stopped));
    try (var consumer = consumer()) {
      consumer.assign(partitions(consumer, sink));
      long started = now();
      long periodStart = Long.MAX_VALUE;
      long latest = 0;
      sender.start();
      while (latest - periodStart < (seconds + 2) * SECOND) {
        var results = consumer.poll(Duration.ofSeconds(1));
        long arrival = now();
        if (arrival - Math.max(started, latest) > TIMEOUT) {
          throw new IllegalStateException("the job produces no results, or cannot keep up");
        }
        for (var result : results) {
          long time = Long.parseLong(TIME.matcher(result.value()).results().findFirst().orElseThrow().group(1));
          latest = Math.max(latest, time);
          if (time > started) {
            periodStart = Math.min(periodStart, arrival + SECOND / 4);
          }
          if (time >= periodStart && time - periodStart < seconds * SECOND) {
            latencies.add(Long.toString(arrival - time));
          }
        }
      }
    }
    stopped.set(true);
    sender.join();
    return latencies.toString();
  }
}
