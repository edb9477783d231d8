import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import java.io.IOException;
import java.util.Properties;

/** Runs embedded Debezium with the properties on standard input, and discards its records without serialising them. */
final class DebeziumPeer {
  private DebeziumPeer() {}

  public static void main(String[] arguments) throws IOException {
    var properties = new Properties();
    properties.load(System.in);
    var engine =
        DebeziumEngine.create(Connect.class)
            .using(properties)
            .using((success, message, error) -> RowMeter.DONE.completeExceptionally(new IOException(message, error)))
            .notifying(
                (records, committer) -> {
                  for (var record : records) {
                    RowMeter.count();
                    committer.markProcessed(record);
                  }
                  committer.markBatchFinished();
                })
            .build();
    new Thread(engine).start();
    RowMeter.report(RowMeter.DONE);
  }
}
